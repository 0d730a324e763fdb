/** Where and to whom the console is served, and its content security policy. */

import { describe, expect, it } from 'vitest';
import type { RouterEnv } from '../../src/router/env.ts';
import { createRouter } from '../support/router.ts';
import { routing } from '../support/routing.ts';

const html = 'text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8';

function get(url: string, headers: Record<string, string> = {}, env: object = {}, root = '') {
  const request = new Request(url, { headers: { host: new URL(url).host, ...headers } });
  return createRouter(root).fetch(request, { OPEN_DEFAULT: 'true', routing, ...env } as RouterEnv);
}

describe('the console', () => {
  it.each([
    ['http://kv/', '', '/console/'],
    ['http://kv/console', '', '/console/'],
    ['http://kv/t/acme/', '', '/console/#/t/acme/keys/'],
    ['http://kv/t/acme', '', '/console/#/t/acme/keys/'],
    ['http://kv/t/acme/console/', '', '/console/#/t/acme/keys/'],
    ['http://kv/below', '/below', '/below/console/'],
    ['http://kv/below/', '/below', '/below/console/'],
    ['http://kv/below/t/acme/', '/below', '/below/console/#/t/acme/keys/'],
    ['http://acme.kv/', '', '/console/'],
    ['http://kv/docs', '', '/docs/'],
    ['http://kv/below/t/acme/docs', '/below', '/below/docs/#/t/acme/'],
  ])('redirects a browser from %s', async (url, root, location) => {
    const response = await get(url, { accept: html }, { TENANT_HOST: 'kv' }, root);
    expect([response.status, response.headers.get('location')]).toEqual([302, location]);
  });

  it.each([undefined, '*/*', 'application/json', 'application/json, text/html;q=0.5'])(
    "returns etcd's 404 to clients that accept %s",
    async (accept) => {
      const response = await get('http://kv/', accept ? { accept } : {});
      expect([response.status, await response.text()]).toEqual([404, '404 page not found\n']);
    },
  );

  it('may run only its own script and call only this service', async () => {
    const response = await get('http://kv/console/');
    const policy = response.headers.get('content-security-policy');
    expect(policy).toContain("default-src 'none'");
    expect(policy).not.toMatch(/unsafe|http|\*/);
    const page = await response.text();
    expect(page).not.toMatch(/<script(?![^>]* src=)|<style|https?:/);
    for (const [, file] of page.matchAll(/(?:src|href)="([^"]+)"/g)) {
      const found = await get(`http://kv/console/${file}`, { 'accept-encoding': 'gzip, br' });
      expect([file, found.status, found.headers.get('content-encoding')]).toEqual([
        file,
        200,
        'gzip',
      ]);
    }
  });

  it('and the docs stay within their size budgets, and support conditional requests', {
    tags: 'long',
  }, async () => {
    const sizeOf = async (path: string) => {
      const response = await get(`http://kv/${path}`, { 'accept-encoding': 'gzip' });
      const etag = response.headers.get('etag') ?? '';
      const again = await get(`http://kv/${path}`, { 'if-none-match': etag });
      expect([again.status, await again.text()]).toEqual([304, '']);
      return (await response.arrayBuffer()).byteLength;
    };
    /** The styles, the script, and all that the script imports before it runs. */
    const firstLoadOf = async (app: string) => {
      const files = new Set([`${app}.css`, `${app}.js`]);
      let bytes = 0;
      // The loop also visits the files that it adds.
      for (const file of files) {
        bytes += await sizeOf(`${app}/${file}`);
        const text = await (await get(`http://kv/${app}/${file}`)).text();
        for (const [, name = ''] of text.matchAll(/(?:from|import)"\.\/([^"]+)"/g)) files.add(name);
      }
      expect(files.size).toBeGreaterThan(2);
      return bytes;
    };
    const console = await firstLoadOf('console');
    expect(console).toBeLessThan(130_000);
    expect(await firstLoadOf('docs')).toBeLessThan(75_000);
    expect(await sizeOf('docs/book.json')).toBeLessThan(290_000);
  });

  it('is served uncompressed to a client that does not accept gzip', async () => {
    const response = await get('http://kv/console/icon.svg');
    expect(await response.text()).toMatch(/^<svg/);
  });

  it("receives the tenant name when served from a tenant's host", async () => {
    const response = await get('http://acme.kv/console/', {}, { TENANT_HOST: 'kv' });
    expect(await response.text()).toContain('<html data-tenant="acme"');
  });

  it('is served without a token, unless it is disabled', async () => {
    const tokenRequired = { OPEN_DEFAULT: 'false', API_TOKEN: 'sesame' };
    expect((await get('http://kv/console/', {}, tokenRequired)).status).toBe(200);
    const off = { CONSOLE: 'off' };
    for (const path of ['', 'console/', 'console/console.js'])
      expect((await get(`http://kv/${path}`, { accept: html }, off)).status).toBe(404);
  });
});
