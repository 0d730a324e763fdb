/** `quorate registry`, and lists with an invalid row, against the real router and registry. */

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { Command } from 'commander';
import { afterAll, beforeAll, beforeEach, expect, test, vi } from 'vitest';
import { defineRegistry } from '../../cli/commands/registry.ts';
import { defineTenants } from '../../cli/commands/tenants.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { commit } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { noIdleTimeout } from '../support/stub-service.ts';

const app = createRouter();
let fleet: ManualFleet;

const server = createServer(noIdleTimeout, async (request, response) => {
  const { method = 'GET', url = '' } = request;
  const headers = request.headers as Record<string, string>;
  const body = (await readText(request)) || null;
  const routed = await app.request(url, { method, headers, body }, fleet.fake.env);
  response.writeHead(routed.status, Object.fromEntries(routed.headers)).end(await routed.text());
});
beforeAll(() => once(server.listen(0, '127.0.0.1'), 'listening'));
afterAll(() => server.close().closeAllConnections());

beforeEach(async () => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1' }, { isRealTime: true });
  await fleet.client()('PUT', '/admin/tenants/acme');
});

async function quorate(...args: string[]) {
  const [out, err] = [[] as string[], [] as string[]];
  vi.spyOn(console, 'log').mockImplementation((line) => void out.push(line));
  vi.spyOn(console, 'error').mockImplementation((line) => void err.push(line));
  const program = new Command();
  defineRegistry(program);
  defineTenants(program);
  const { port } = server.address() as AddressInfo;
  const flags = ['--server', `http://127.0.0.1:${port}`, '--token', 'secret'];
  await program.parseAsync([...args, ...flags], { from: 'user' });
  const code = process.exitCode;
  process.exitCode = undefined;
  return { code, out: out.join('\n'), err: err.join('\n') };
}

test('`registry move` starts a move, and `registry` shows its result', async () => {
  expect(await quorate('registry', 'move', '--regions', 'oc,apac')).toMatchObject({
    code: 3,
    err: expect.stringContaining('2 regions were given, but the size is 1'),
  });
  expect(await quorate('registry', 'move', '--regions', 'oc')).toMatchObject({
    code: 0,
    err: expect.stringContaining('the registry is moving to oc'),
  });
  await fleet.runJobs();
  expect(await quorate('registry')).toEqual({
    code: 0,
    out: expect.stringMatching(/861\s+oc\s+leader/),
    err: '',
  });
});

test('a list that leaves out an invalid record names it, and exits with 4', async () => {
  const context = { env: fleet.fake.env, deadline: startDeadline(null, steadyMs()) };
  await commit(context, { unchanged: [], put: [['tenants/broken', '{}']], drop: [] });
  expect(await quorate('tenants', 'list')).toEqual({
    code: 4,
    out: expect.stringContaining('acme'),
    err: expect.stringContaining('tenants/broken is invalid'),
  });
});

test.for([[], ['--csv']])(
  '`tenants usage %s` warns of a shortened history, and succeeds',
  async (flags) => {
    const vars = { MEMBERS: '1', QUORATE_KEEP_USAGE_DAYS: '7' };
    fleet = new ManualFleet(vars, { isRealTime: true });
    const from = new Date(Date.now() - 30 * 86_400_000).toISOString().slice(0, 10);
    expect(await quorate('tenants', 'usage', '--from', from, ...flags)).toMatchObject({
      code: 0,
      err: expect.stringContaining('KEEP_USAGE_DAYS'),
    });
    expect((await quorate('tenants', 'usage', ...flags)).err).not.toContain('KEEP_USAGE_DAYS');
  },
);
