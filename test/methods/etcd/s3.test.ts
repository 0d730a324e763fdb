/** Backups in a real S3 server, SeaweedFS, whose certificate is signed by a private CA. */
import { execFile, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { S3Files } from '../../../src/backup/s3.ts';
import { isBrowserMissing, openBrowser, withPage } from '../../support/browser.ts';
import { type Seaweed, startSeaweed } from '../../support/seaweed.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const isInstalled = spawnSync('weed', ['version']).status === 0;
if (!isInstalled) console.log('No weed on the PATH (conda-forge: seaweedfs): nothing to run.');

const support = (name: string) => join(import.meta.dirname, '..', '..', 'support', name);
const keys = { AWS_ACCESS_KEY_ID: 'key', AWS_SECRET_ACCESS_KEY: 'secret' };
const AWS_CA_BUNDLE = support('certs/authority.pem');

describe.skipIf(!isInstalled)('SeaweedFS', () => {
  let directory: string;
  let stop: () => Promise<unknown>;
  let request: Seaweed['request'];
  let http: string;
  let https: string;

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), 'quorate-s3-'));
    ({ http, https, request, stop } = await startSeaweed(directory));
    await request('PUT', 'locked', { 'x-amz-bucket-object-lock-enabled': 'true' });
    const retention = '<DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>';
    const lock = `<ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>${retention}</Rule>`;
    const body = `<ObjectLockConfiguration>${lock}</ObjectLockConfiguration>`;
    await request('PUT', 'locked?object-lock', {}, body);
  }, 90_000);

  afterAll(async () => {
    await stop();
    rmSync(directory, { recursive: true, force: true });
  });

  const bucket = (address: string, variables = {}) =>
    new S3Files(address, { ...keys, AWS_ENDPOINT_URL: http, ...variables });

  it('lists more files than fit on a page, below a prefix that needs escaping', async () => {
    const files = bucket('s3://plain/a b&c+ä');
    const names = Array.from({ length: 1_010 }, (_, n) => `acme/${String(n).padStart(4, '0')}`);
    for (let at = 0; at < names.length; at += 10)
      await Promise.all(names.slice(at, at + 10).map((one) => files.write(one, Uint8Array.of(1))));
    await files.remove([names.pop() as string, 'acme/missing']);
    expect(await files.list('acme')).toEqual(names.map((name) => ({ name, bytes: 1 })));
    expect(await files.list('other')).toEqual([]);
  });

  it("errors give the bucket's reason", async () => {
    const wrongKey = bucket('s3://plain', { AWS_SECRET_ACCESS_KEY: 'wrong' });
    await expect(wrongKey.list('acme')).rejects.toThrow('SignatureDoesNotMatch');
    await expect(bucket('s3://missing').list('acme')).rejects.toThrow('NoSuchBucket');
    const untrusted = bucket('s3://plain', { AWS_ENDPOINT_URL: https });
    await expect(untrusted.list('acme')).rejects.toThrow('AWS_CA_BUNDLE');
  });

  async function call({ url }: Server, method: string, path: string, body?: string) {
    const init = { method, headers: { authorization: 'Bearer s' }, ...(body && { body }) };
    const response = await fetch(`${url}${path}`, init);
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${text}`);
    return text;
  }

  /** Creates the tenant acme, and restarts the service with these variables. */
  async function deploy(values: readonly string[], variables: Record<string, string>) {
    const dataDir = mkdtempSync(join(directory, 'data-'));
    const env = { API_TOKEN: 's', OPEN_TENANTS: 'false' };
    const first = await startServer({ dataDir, members: 1, env });
    await call(first, 'PUT', '/admin/tenants/acme');
    for (const [key, value] of values.entries())
      await call(first, 'PUT', `/t/acme/v1/kv/${key}`, value);
    await first.stop();
    // workerd gets the AWS variables from the environment.
    for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
    const server = await startServer({ dataDir, members: 1, env: { ...env, ...variables } });
    vi.unstubAllEnvs();
    onTestFinished(() => server.stop());
    await call(server, 'GET', '/admin/tenants');
    return server;
  }

  const backups = async (server: Server, query = '') =>
    JSON.parse(await call(server, 'GET', `/admin/backups${query}`)).items;

  async function firstResult(server: Server) {
    const current = async () =>
      (await backups(server)).filter(({ owner }: { owner?: string }) => owner !== 'former');
    await vi.waitFor(async () => expect(await current()).toHaveLength(1), waits.recovery);
    return (await current())[0];
  }

  it('a new, empty deployment restores what a lost one saved to a bucket with Object Lock', async () => {
    const variables = {
      ...keys,
      AWS_ENDPOINT_URL: https,
      AWS_CA_BUNDLE,
      BACKUP_TO: 's3://locked/quorate',
      BACKUP_EVERY: '1d',
      BACKUP_KEEP: '1 monthly',
    };
    const values = [...'abcde'].map((letter) => letter.repeat(1_000_000));
    const lost = await firstResult(await deploy(values, variables));
    expect(lost).toMatchObject({ revision: 6 });
    // Backups are dated to the second, so a tenant from the same second would count as their owner.
    await vi.waitUntil(() => Date.now() >= Date.parse(lost.taken_at) + 1_000, waits.prompt);

    const server = await deploy([], variables);
    expect(await firstResult(server)).toMatchObject({ revision: 1 });
    expect(await backups(server, '?tenant=acme&check=1')).toMatchObject([
      { revision: 1, check: 'ok' },
      { ...lost, owner: 'former', check: 'ok' },
    ]);
    const body = JSON.stringify({ backup: lost.backup });
    await call(server, 'POST', '/admin/tenants/acme/restore', body);
    expect((await call(server, 'GET', '/t/acme/v1/kv/4')) === values[4]).toBe(true);
  });

  it.skipIf(isBrowserMissing)(
    'the console verifies and restores a backup from the bucket',
    async () => {
      const variables = {
        ...keys,
        AWS_ENDPOINT_URL: http,
        BACKUP_TO: 's3://plain/console',
        BACKUP_EVERY: '1d',
      };
      const server = await deploy(['kept'], variables);
      await firstResult(server);
      const browser = await openBrowser();
      onTestFinished(() => browser.close());
      await withPage(browser, `${server.url}/console/#/backups/acme`, async (page) => {
        await page.getByLabel('Token').fill('s');
        await page.keyboard.press('Enter');
        await page.getByRole('button', { name: 'Verify backups' }).click();
        await page.getByRole('cell', { name: 'verified', exact: true }).waitFor();
        await page.getByRole('button', { name: 'Restore…' }).click();
        await page.getByRole('button', { name: 'Restore', exact: true }).click();
        await page.getByRole('heading', { name: 'acme-restored' }).waitFor();
      });
      expect(await call(server, 'GET', '/t/acme-restored/v1/kv/0')).toBe('kept');
    },
  );

  it('the CLI trusts the private CA that the service was not given', async () => {
    const variables = { ...keys, AWS_ENDPOINT_URL: https };
    const schedule = { BACKUP_TO: 's3://plain/service', BACKUP_EVERY: '1d' };
    const server = await deploy(['precious'], { ...variables, ...schedule });
    expect((await firstResult(server)).fault).toContain('AWS_CA_BUNDLE');

    const env = { ...process.env, ...variables, AWS_CA_BUNDLE };
    const login = ['--server', server.url, '--token', 's'];
    const quorate = (...args: string[]) =>
      promisify(execFile)(process.execPath, [support('quorate.ts'), ...args, ...login], { env });
    await quorate('tenants', 'suspend', 'acme');
    const { stdout } = await quorate('tenants', 'backup', 's3://plain/cli', '--json');
    await quorate('restore', JSON.parse(stdout).saved[0].file, '--tenant', 'copy');
    expect(await call(server, 'GET', '/t/copy/v1/kv/0')).toBe('precious');
  });
});
