/** `quorate status --wait` against a node that goes through the stages of starting. */
import { createServer, type RequestListener } from 'node:http';
import { Command } from 'commander';
import { expect, onTestFinished, test, vi } from 'vitest';
import { callsWith } from '../../cli/commands/connection.ts';
import { defineStatus } from '../../cli/commands/status.ts';
import { freePort } from '../support/free-port.ts';

const reply =
  (status: number, body: object): RequestListener =>
  (_request, response) =>
    response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
const problem = (status: number, code: string) =>
  reply(status, { code, detail: code, retryable: status === 503, outcome: 'not-applied' });

/**
 * The port stays closed until the command has reported that it cannot connect. The last stage
 * repeats.
 */
async function wait(stages: RequestListener[], ...flags: string[]) {
  const server = createServer((...both) =>
    (stages.length > 1 ? stages.shift() : stages[0])?.(...both),
  );
  const port = await freePort();
  const out = vi.spyOn(console, 'log').mockImplementation(() => {});
  const errors = vi.spyOn(console, 'error').mockImplementation(() => {});
  errors.mockImplementationOnce(() => server.listen(port, '127.0.0.1'));
  onTestFinished(() => {
    server.close().closeAllConnections();
    vi.restoreAllMocks();
    process.exitCode = 0;
  });
  const program = new Command();
  defineStatus(program);
  const args = ['status', '--wait', '--server', `http://127.0.0.1:${port}`, ...flags];
  await program.parseAsync(args, { from: 'user' });
  return { code: process.exitCode, out: out.mock.calls.join(), errors: errors.mock.calls.join() };
}

test('status --wait waits until the node listens, has a leader and is redundant', {
  tags: 'long',
}, async () => {
  const ready = reply(200, { redundant: true, risk: null, nodes: [] });
  const { code, out, errors } = await wait([
    (request) => request.socket.destroy(),
    reply(502, {}),
    reply(200, { redundant: false, risk: 'c is joining', nodes: [] }),
    ...[ready, problem(503, 'no-leader'), ready, reply(200, { members: [] })],
    problem(404, 'not-found'),
  ]);
  expect(errors).toMatch(/ECONNREFUSED.*c is joining.*no-leader/);
  expect([code, out]).toEqual([0, expect.stringContaining('safe to stop')]);
});

test("the status table uses the manual's terms, not the API's", { tags: 'long' }, async () => {
  const members = [{ place: 1, role: 'unborn', health: 'unborn' }];
  const notFound = problem(404, 'not-found');
  const { out } = await wait([notFound, reply(200, { members }), notFound]);
  expect(out).toMatch(/member +role +health,1 +none +uninitialized/);
});

test("the status table has the members' regions", { tags: 'long' }, async () => {
  const members = [{ place: 1, region: 'weur', role: 'leader' }];
  const notFound = problem(404, 'not-found');
  const { out } = await wait([notFound, reply(200, { members }), notFound]);
  expect(out).toMatch(/member +role +region,1 +leader +weur/);
});

test('status --wait fails immediately if the token is rejected', { tags: 'long' }, async () => {
  expect(await wait([problem(401, 'unauthenticated')])).toMatchObject({ code: 3 });
});

test('--timeout limits the wait', async () => {
  const { code, errors } = await wait([() => {}], '--timeout', '200ms');
  expect([code, errors]).toEqual([4, expect.stringContaining('not ready within --timeout')]);
});

test('a path in place of the server is refused before any request', () => {
  expect(() => callsWith({ server: '/kv' })).toThrow('/kv is not an HTTP URL');
});
