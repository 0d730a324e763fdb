/** Serves examples/customers from the sources, for tests of its page. The operator's token is `sesame`. */
import { readFileSync } from 'node:fs';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import type { Page } from 'playwright-core';
import { workerBuild } from '../../scripts/build-worker.ts';

const alias = {
  'quorate/client/admin': './client/entries/admin.ts',
  'quorate/client': './client/index.ts',
  'quorate/worker': './src/worker.ts',
};

export async function startCustomersSite(): Promise<Miniflare> {
  const script = await build({
    entryPoints: ['examples/customers/page.js'],
    alias,
    bundle: true,
    format: 'esm',
    write: false,
  });
  const assets = {
    '/': ['text/html', readFileSync('examples/customers/public/index.html', 'utf8')],
    '/page.js': ['text/javascript', script.outputFiles[0]?.text],
  };
  const contents = `
    import app from './examples/customers/worker.ts';
    export { RaftNode } from 'quorate/worker';
    const assets = ${JSON.stringify(assets)};
    export default {
      fetch(request, env, ctx) {
        const [type, text] = assets[new URL(request.url).pathname] ?? [];
        return type ? new Response(text, { headers: { 'content-type': type } }) : app.fetch(request, env, ctx);
      },
    };`;
  const { outputFiles } = await build({
    ...workerBuild,
    entryPoints: [],
    stdin: { contents, resolveDir: '.' },
    alias,
  });
  return new Miniflare(
    convertV4MiniflareOptions({
      modules: true,
      script: outputFiles[0]?.text ?? '',
      compatibilityDate: '2026-11-17',
      cf: false,
      bindings: {
        INVITE_CODE: 'welcome',
        SESSION_SECRET: 'test',
        QUORATE_API_TOKEN: 'sesame',
        QUORATE_MEMBERS: '1',
      },
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
    }),
  );
}

/** Signs up, or signs in with `accountKey`. Returns the account key. */
export async function signIn(page: Page, name: string, accountKey = ''): Promise<string> {
  if (accountKey) await page.getByLabel('Account key').fill(accountKey);
  else {
    await page.getByLabel('Name').fill(name);
    await page.getByLabel('Invitation code').fill('welcome');
  }
  await page.getByRole('button', { name: accountKey ? 'Sign in' : 'Sign up' }).click();
  await page.getByText(`${name}, you have`).waitFor();
  if (accountKey) return accountKey;
  const newKey = await page.locator('#new-key').innerText();
  await page.getByRole('button', { name: 'I have saved it' }).click();
  return newKey;
}

export async function pay(page: Page, amount: number, clickCount = 1): Promise<void> {
  await page.getByLabel('Amount').fill(String(amount));
  await page.getByRole('button', { name: 'Pay' }).click({ clickCount });
}
