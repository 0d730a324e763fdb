// @module-tag long
/**
 * Runs the steps in docs/operate/tenants.md against a service that requires a token.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { withServer } from '../support/server.ts';

function firstBlock(page: string, heading: string): string {
  const [, section = ''] = readFileSync(`docs/operate/${page}.md`, 'utf8').split(`## ${heading}\n`);
  return /^```sh\n(.*?)^```/ms.exec(section)?.[1] ?? expect.fail(`no commands in "${heading}"`);
}

it('the steps in docs/operate/tenants.md create a tenant, write to it and delete it', async () => {
  const steps = ['Create a tenant', 'Give a customer a token', 'Delete a tenant'];
  const variables = firstBlock('operations', 'Connect to a deployment');
  const env = { API_TOKEN: 's3cret', OPEN_TENANTS: 'false' };
  await withServer({ members: 3, env }, async ({ url }) => {
    const cwd = mkdtempSync(join(tmpdir(), 'quorate-page-'));
    const script =
      variables.replace(/https:\S+/, url) +
      steps.map((step) => firstBlock('tenants', step)).join('');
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
