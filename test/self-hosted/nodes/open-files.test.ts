// @module-tag long
// @module-tag linux
/** More clients than a node has files for. They all arrive at once. */
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';
import { GrpcCode } from '../../../src/common/protocol/errors.ts';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';
import { openSession, openSocket, rawCall } from '../../support/raw-grpc.ts';
import { type ServedNode, serveNodes } from '../../support/served-nodes.ts';
import { waits } from '../../support/waits.ts';

const filesMax = 768;
const limited = { by: ['prlimit', `--nofile=${filesMax}`] };
const head = (line: string, more = '') => `${line} HTTP/1.1\r\nHost: localhost\r\n${more}\r\n`;

function open({ address }: ServedNode, count: number): Socket[] {
  const sockets = Array.from({ length: count }, () => openSocket(address));
  onTestFinished(() => closeAll(sockets));
  return sockets;
}

function closeAll(sockets: readonly Socket[]): void {
  for (const socket of sockets) socket.resetAndDestroy();
}

/** Returns the beginning of the response, or an empty string if there is none. */
function send(socket: Socket, request: string): Promise<string> {
  return new Promise((resolve) => {
    if (socket.destroyed) resolve('');
    socket.once('data', (data) => resolve(String(data))).once('close', () => resolve(''));
    socket.write(request);
  });
}

const sendAlone = (node: ServedNode, request: string) => send(open(node, 1)[0] as Socket, request);
const isOk = (response: string) => response.startsWith('HTTP/1.1 200');

it('a full node refuses new clients, and serves health checks, renewals and connected clients', async () => {
  const [node] = await serveNodes(1, limited);
  await node.program.waitForOutput(/may open only 768 files/);
  const session = openSession(node.address);
  onTestFinished(() => session.destroy());
  const call = (rpc: string, ...bytes: number[]) => rawCall(session, rpc, Uint8Array.from(bytes));
  expect((await call('etcdserverpb.Lease/LeaseGrant', 8, 127, 16, 1)).code).toBe(0);

  const silent = open(node, filesMax);
  await Promise.all(silent.map((socket) => once(socket, 'connect')));
  expect(await sendAlone(node, head('GET /v1/kv?prefix=a'))).toSatisfy(isOk);
  closeAll(silent);

  const watch = head('GET /v1/watch?key=a');
  const watchers = open(node, filesMax / 2);
  const responses = await Promise.all(watchers.map((socket) => send(socket, watch)));
  expect(responses.filter(isOk).length).toBeGreaterThan(0.36 * filesMax);
  expect(responses.findLast((response) => response && !isOk(response))).toMatch(
    /^HTTP\/1.1 503.*retry-after: 1.*"code":"overloaded".*"retryable":true,"outcome":"not-applied"/s,
  );
  const upgrade = head(
    'GET /v3/watch',
    'Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n',
  );
  await expect.poll(() => sendAlone(node, upgrade)).toMatch(/^HTTP\/1.1 429.*too many requests/s);
  const overHttp2 = () =>
    once(
      session.request({ ':path': '/v1/watch?key=a' }).on('error', () => {}),
      'response',
    );
  await expect.poll(async () => (await overHttp2())[0][':status']).toBe(503);

  for (let n = 0; n < 40; n += 1)
    session.request({ ':method': 'POST', ':path': '/v1/leases/1/keepalive' }).on('error', () => {});
  const renewals = open(node, 40).map((socket) =>
    send(socket, head('POST /v1/leases/1/keepalive')),
  );
  for (const renewal of renewals) expect(await renewal).toSatisfy(isOk);
  const keepAlives = renewals.map(() => call('etcdserverpb.Lease/LeaseKeepAlive', 8, 1));
  for (const keepAlive of keepAlives) expect((await keepAlive).messages).toHaveLength(1);
  expect(await sendAlone(node, head('GET /readyz'))).toSatisfy(isOk);
  expect((await call('etcdserverpb.KV/Put', 10, 1, 97)).code).toBe(0);
  const metrics = await (await fetch(`${node.url}/metrics?place=node`)).text();
  expect(metrics).toContain(`process_max_fds{process="workerd"} ${filesMax}`);
  expect(metrics).toMatch(/process_open_fds\{process="workerd"\} 6\d\d\n/);

  closeAll(watchers);
  await expect.poll(() => sendAlone(node, watch)).toSatisfy(isOk);
  const observers = watchers.map(() => call('v3electionpb.Election/Observe', 10, 1, 101));
  // etcd's clients resend even a write after this message.
  const unsent = { code: GrpcCode.Unavailable, details: 'there is no connection available' };
  expect(await Promise.race(observers)).toMatchObject(unsent);
  // On a busy machine, that burst overloads the node for a moment. A lack of files has another code.
  const { code } = await vi.waitFor(async () => {
    const reply = await call('etcdserverpb.KV/Put', 10, 1, 97);
    expect(reply.code).not.toBe(GrpcCode.ResourceExhausted);
    return reply;
  }, waits.prompt);
  expect(code).toBe(0);
});

it('a node with only its shared port warns of a low limit', async () => {
  const address = `127.0.0.1:${await freePort()}`;
  const args = ['--listen-client-urls', `http://${address}`];
  const program = Program.start('scripts/serve.ts', { ...limited, args });
  onTestFinished(async () => void (await program.stop('SIGTERM')));
  expect(await program.waitForOutput(/may open only 768 files(.*)\n/)).toContain('LimitNOFILE');
});

it('tenants whose databases do not fit are refused, and the node stays healthy', async () => {
  const [node] = await serveNodes(1, { by: ['prlimit', '--nofile=256'] });
  const put = (n: number) =>
    `${head(`PUT /t/t${n}/v1/kv/a?timeout=30s`, 'Content-Length: 1\r\n')}1`;
  const responses = await Promise.all(open(node, 30).map((socket, n) => send(socket, put(n))));
  expect(responses.join()).toMatch(/HTTP\/1.1 201/);
  expect(responses.join()).toMatch(/open files.*"outcome":"not-applied"/);
  expect(await sendAlone(node, head('GET /livez'))).toSatisfy(isOk);
  expect(node.program.printed()).not.toMatch(/CANTOPEN|Too many open/);
});

it('long polls at every node use up the files of none, and miss no change', {
  tags: 'nightly',
}, async () => {
  const nodes = await serveNodes(3, limited);
  const poll = head('GET /v1/kv/b?timeout=30s', 'Prefer: wait=60\r\n');
  const polls = nodes.flatMap((node) => open(node, 280)).map((socket) => send(socket, poll));
  // The leader's node cannot hold its own clients and all the others' sockets.
  for (const { url } of nodes) {
    const metrics = async () => (await fetch(`${url}/metrics?place=node`)).text();
    await expect.poll(metrics).toMatch(/process_open_fds\{process="workerd"\} (5[6-9]|6\d)\d\n/);
  }
  const put = (path: string) => async () =>
    (await fetch(nodes[0].httpOnlyUrl + path, { method: 'PUT', body: '1' })).ok;
  await expect.poll(put('/t/new/v1/kv/a')).toBe(true);
  await expect.poll(put('/v1/kv/b')).toBe(true);
  const responses = await Promise.all(polls);
  expect(responses.find((response) => !/^HTTP\/1.1 (200|503|504)/.test(response))).toBeUndefined();
  expect(responses.filter(isOk).length).toBeGreaterThan(0);
  for (const { program } of nodes) expect(program.printed()).not.toMatch(/exited|Too many open/);
});

it('--max-connections closes further connections', { tags: 'nightly' }, async () => {
  const [node] = await serveNodes(1, { args: ['--max-connections', '1'] });
  expect(await sendAlone(node, head('GET /v1/watch?key=a'))).toSatisfy(isOk);
  expect(await sendAlone(node, head('GET /version'))).toBe('');
});
