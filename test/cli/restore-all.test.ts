/** The exit code of `quorate tenants restore --all`, which scripts use to detect missing tenants. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Command } from 'commander';
import { expect, it, onTestFinished, vi } from 'vitest';
import { defineTenants } from '../../src/cli/client/tenants.ts';

it.each([
  { failed: 0, incomplete: false, code: 0 },
  { failed: 1, incomplete: false, code: 4 },
  { failed: 0, incomplete: true, code: 4 },
])('exits with $code if failed is $failed and incomplete is $incomplete', async (given) => {
  const { failed, incomplete, code } = given;
  const counts = { total: 1 + failed, waiting: 0, restored: 1, skipped: 0, failed };
  const done = { state: 'done', incomplete, warnings: [], counts, items: [], next_cursor: null };
  const server = createServer((_, response) => void response.end(JSON.stringify(done)));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const log = vi.spyOn(console, 'error').mockImplementation(() => {});
  onTestFinished(() => {
    server.close().closeAllConnections();
    log.mockRestore();
    process.exitCode = undefined;
  });
  const program = new Command();
  defineTenants(program);
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  await program.parseAsync(['tenants', 'restore', '--all', '--server', url, '--token', 'secret'], {
    from: 'user',
  });
  expect(log).toHaveBeenCalledWith(expect.stringContaining('Finished: 1 of'));
  expect(process.exitCode).toBe(code);
});
