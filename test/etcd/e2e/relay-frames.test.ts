// @module-tag long
/** The shared port sends small requests as frames, and clients must not notice. */

import { once } from 'node:events';
import { readFileSync, renameSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { expect, it, onTestFinished } from 'vitest';
import { ConnectionPool } from '../../../bench/load/connection-pool.ts';
import { processTree } from '../../../bench/support/children.ts';
import { certPath } from '../../support/cert-path.ts';
import { freePort } from '../../support/free-port.ts';
import { NodesLoad } from '../../support/nodes-load.ts';
import { Program } from '../../support/program.ts';
import {
  exchangeToken,
  rawExchange,
  rawExchanges,
  rawRequest,
} from '../../support/raw-exchanges.ts';
import { openSocket } from '../../support/raw-grpc.ts';
import { type ServedNode, serveNodes } from '../../support/served-nodes.ts';
import { waits } from '../../support/waits.ts';

/** Puts a proxy in front of workerd's private socket. Returns the open connections that carry frames. */
async function frameSocketsOf({ program }: ServedNode): Promise<Set<Socket>> {
  const path = join(program.dataDir, 'run', 'sockets', 'disk.sock');
  const sockets = new Set<Socket>();
  renameSync(path, `${path}2`);
  const proxy = createServer((near) => {
    const far = connect(`${path}2`).on('error', () => near.destroy());
    near.once('data', (data) => data.includes('/frames') && sockets.add(near));
    near.on('error', () => {}).on('close', () => far.destroy() && sockets.delete(near));
    near.pipe(far).pipe(near);
  });
  onTestFinished(() => void proxy.close());
  await once(proxy.listen(path), 'listening');
  return sockets;
}

it('both ports return the same bytes, and a slow reader delays nobody', {
  tags: 'linux',
}, async () => {
  const [node] = await serveNodes(1, { env: { API_TOKEN: exchangeToken, CORS_ORIGINS: '*' } });
  const sockets = await frameSocketsOf(node);
  const shared = (parts: string | string[]) => rawExchange(openSocket(node.address), parts);
  await shared(rawRequest('PUT /v1/kv/a', '1'));
  await shared(rawExchanges['a large put'] as string);
  const slow = openSocket(node.address);
  onTestFinished(() => void slow.destroy());
  slow.write(rawRequest('GET /v1/kv/large').repeat(50));
  await expect.poll(() => sockets.size).toBeGreaterThan(0);
  for (const [name, parts] of Object.entries(rawExchanges)) {
    const direct = await rawExchange(openSocket(new URL(node.httpOnlyUrl).host), parts);
    expect(direct, name).toMatch(/^HTTP/);
    expect(await shared(parts), name).toBe(direct);
  }

  await shared(rawRequest('PUT /admin/tenants/acme', '{}'));
  const created = await shared(
    rawRequest('POST /t/acme/v1/tokens', '{"name":"a","scope":"write"}'),
  );
  const [, token = created] = /"token":"([^"]+)"/.exec(created) ?? [];
  const withToken = (path: string) =>
    shared(rawRequest(`PUT ${path}`, '1').replace(exchangeToken, token));
  expect(await withToken('/v1/kv/a'), token).toMatch(/^HTTP\/1.1 201/);
  expect(await withToken('/t/default/v1/kv/a')).toMatch(/^HTTP\/1.1 401/);
  expect(node.program.printed()).not.toMatch(/error|exception/i);
});

it('both ports return the same bytes over TLS', { tags: 'linux' }, async () => {
  const [shared, direct] = [await freePort(), await freePort()];
  const args = [
    `--listen-client-urls=https://127.0.0.1:${shared}`,
    `--listen-client-http-urls=https://127.0.0.1:${direct}`,
    `--cert-file=${certPath('server.pem')}`,
    `--key-file=${certPath('server.key')}`,
  ];
  const program = Program.start('scripts/serve.ts', { args, env: { API_TOKEN: exchangeToken } });
  onTestFinished(async () => void (await program.stop('SIGTERM')));
  await program.waitForOutput(/is listening on/);
  const ca = readFileSync(certPath('authority.pem'));
  const exchange = (port: number, parts: string | string[]) =>
    rawExchange(connectTls({ host: '127.0.0.1', port, ca }), parts);
  await exchange(shared, rawRequest('PUT /v1/kv/a', '1'));
  await exchange(shared, rawExchanges['a large put'] as string);
  for (const [name, parts] of Object.entries(rawExchanges)) {
    const expected = await exchange(direct, parts);
    expect(expected, name).toMatch(/^HTTP/);
    expect(await exchange(shared, parts), name).toBe(expected);
  }
});

it('a write right after its member has aborted succeeds', { tags: 'linux' }, async () => {
  const [node] = await serveNodes(1, { env: { API_TOKEN: exchangeToken, CHAOS: 'true' } });
  const shared = (request: string) => rawExchange(openSocket(node.address), request);
  for (let round = 0; round < 5; round += 1) {
    expect(await shared(rawRequest('POST /v3/kv/put', '{"key":"YQ=="}'))).toMatch(/^HTTP\/1.1 200/);
    expect(await shared(rawRequest('POST /chaos/abort?place=1'))).toContain('aborted');
  }
});

it('the history stays linearizable while sockets break, nodes pause and the load exceeds capacity', {
  tags: ['linux', 'nightly'],
  timeout: 300_000,
}, async () => {
  const nodes = await serveNodes(3);
  const sockets = await Promise.all(nodes.map(frameSocketsOf));
  const load = new NodesLoad(nodes.map(({ url }) => url));
  onTestFinished(() => load.stop());
  for (const [at, { program, url }] of nodes.entries()) {
    for (let round = 0; round < 5; round += 1) {
      await load.untilWritten();
      await expect.poll(() => sockets[at]?.size, { timeout: waits.recovery }).toBeGreaterThan(0);
      for (const socket of sockets[at] ?? []) socket.destroy();
    }
    // The flood writes nothing, because the history accounts for every revision.
    const pool = new ConnectionPool(url, 2_000);
    const flood = Array.from({ length: 2_000 }, () =>
      pool.post('/v3/kv/range', '{"key":"AA==","range_end":"AA=="}'),
    );
    await sleep(500);
    const paused = processTree(program.pid).slice(1);
    for (const pid of paused) process.kill(pid, 'SIGSTOP');
    await Promise.all([load.untilWritten(), ...flood]);
    for (const pid of paused) process.kill(pid, 'SIGCONT');
    pool.close();
  }
  await load.untilFrames();
  await load.finish();
  for (const { program } of nodes)
    expect(program.printed()).not.toMatch(/exited|uncaught|different request\./i);
});

it("a flood's excess is refused, not applied, and counted for its tenant", {
  tags: ['linux', 'nightly'],
}, async () => {
  const [{ url, program }] = await serveNodes(1);
  const workerd = processTree(program.pid).slice(1);
  const signal = (name: NodeJS.Signals) => workerd.map((pid) => process.kill(pid, name));
  const put = (key: string) =>
    fetch(`${url}/v1/kv/${key}?timeout=2s`, { method: 'PUT', body: '1' });
  await put('first');
  signal('SIGSTOP');
  const puts = Array.from({ length: 2_000 }, (_, n) => put(`flood/${n}`));
  const refusal = await Promise.race(puts).finally(() => signal('SIGCONT'));
  expect(refusal.headers.get('retry-after')).toBe('1');
  expect(await refusal.json()).toMatchObject({ code: 'overloaded', outcome: 'not-applied' });
  const refused = (await Promise.all(puts)).filter(({ status }) => status === 503);
  for (const { url: key } of refused)
    expect((await fetch(key.split('?')[0] ?? '')).status).toBe(404);
  const counted = async () => {
    const metrics = await (await fetch(`${url}/metrics?place=node`)).text();
    return Number(/refused_total\{tenant="default".*\} (\d+)/.exec(metrics)?.[1]);
  };
  await expect.poll(counted).toBeGreaterThan(refused.length / 2);
});
