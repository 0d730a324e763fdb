// @module-tag long
/**
 * Runs the steps in docs/operate/tenants.md against a service that is started as the page describes.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { withServer } from '../support/server.ts';

const [page = ''] =
  /^## Give a customer.*?^## /ms.exec(readFileSync('docs/operate/tenants.md', 'utf8')) ?? [];
const blocks = [...page.matchAll(/^```sh\n(.*?)^```/gms)].map(([, block = '']) => block);

it('the steps in docs/operate/tenants.md create a tenant, write to it and delete it', async () => {
  const [start = '', ...rest] = blocks;
  expect(start).toContain('export OPEN_TENANTS=false\nquorate serve\n');
  const env = { API_TOKEN: 's3cret', OPEN_TENANTS: 'false' };
  await withServer({ members: 3, env }, async ({ url }) => {
    const cwd = mkdtempSync(join(tmpdir(), 'quorate-page-'));
    // The port that the page uses may be taken.
    const script = rest.join('').replace('http://127.0.0.1:2379', url);
    try {
      const { stdout } = await promisify(execFile)('bash', ['-euc', script], {
        cwd,
        env: { ...process.env, ...env },
      });
      expect(stdout).toContain('"state":"active"');
      expect(stdout).toContain('}hello{');
      expect(stdout).toContain('"state":"deleted"');
    } finally {
      rmSync(cwd, { recursive: true });
    }
  });
});
