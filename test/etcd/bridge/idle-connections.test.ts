/** Bursts of different requests share the connections to workerd, whose files are limited. */

import { EventEmitter, once } from 'node:events';
import { type ClientRequest, createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import type { FileUse } from '../../../etcd/node/bridge/common/local-server.ts';
import { agentsFor, forward } from '../../../etcd/node/bridge/http/relay.ts';
import { Endpoint } from '../../../etcd/node/bridge/upstream/endpoint.ts';
import type { Target } from '../../../etcd/node/bridge/upstream/types.ts';
import { OpenFiles } from '../../../self-hosted/node/serving/open-files.ts';
import { NoFiles } from '../../../src/common/protocol/not-sent.ts';

const burstSize = 50;

/** The service responds once it has a whole burst. */
async function startService() {
  const waiting: ServerResponse[] = [];
  const server = createServer((_, response) => {
    if (waiting.push(response) === burstSize) for (const each of waiting.splice(0)) each.end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const service = { url, files: new OpenFiles(1_000, () => {}), connections: 0 };
  server.on('connection', () => service.connections++);
  return service;
}

async function burst(send: () => Promise<unknown>): Promise<void> {
  await Promise.all(Array.from({ length: burstSize }, send));
  await nextTurn();
}

it('HTTP requests share them, except for watches on a full node', async () => {
  const service = await startService();
  const agents = agentsFor(service);
  const send = async (use: FileUse) => {
    const request = forward(
      agents,
      { method: 'GET', path: '/', headers: {}, body: null, use },
      () => {},
    );
    await text((await once(request as ClientRequest, 'response'))[0]);
  };
  for (const use of ['brief', 'lasting', 'vital'] as const) await burst(() => send(use));
  expect(service.connections).toBe(burstSize);
  while (service.files.hasOwnRoom()) service.files.addClient(new EventEmitter(), () => {})();
  await expect(burst(() => send('lasting'))).rejects.toThrow(NoFiles);
  await burst(() => send('brief'));
});

it.each([true, false])('gRPC calls share most of them (renewals first: %s)', async (isFirst) => {
  const service = await startService();
  const endpoint = new Endpoint(service.url, service as unknown as Target);
  onTestFinished(() => endpoint.close());
  const request = { origin: service.url, path: '/', method: 'POST' };
  for (const isVital of [isFirst, !isFirst])
    await burst(async () => (await endpoint.agentFor(isVital).request(request)).body.text());
  expect(service.connections).toBeLessThan(1.5 * burstSize);
});
