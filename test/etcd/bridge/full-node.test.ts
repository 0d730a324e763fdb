/** Which requests a node that is short of files still serves. */
import { EventEmitter } from 'node:events';
import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import { type ClassifiedRequest, classify } from '../../../etcd/node/bridge/http/full-node.ts';
import { smallRequestIn } from '../../../etcd/node/bridge/http/small-request.ts';
import { Connections } from '../../../etcd/node/bridge/listener/connections.ts';
import { OpenFiles } from '../../../self-hosted/node/serving/open-files.ts';
import { rawRequest } from '../../support/raw-exchanges.ts';
import { openSession } from '../../support/raw-grpc.ts';

it.each([
  ['empty', 'vital', '', ''],
  ['small', 'vital', '{}', ''],
  ['late', 'lasting', '{', '}'],
  ['large', 'lasting', ' '.repeat(5_000), ''],
])('a renewal whose body is %s is %s, and loses no byte', async (_, use, first, rest) => {
  const body = new PassThrough();
  body.write(first);
  if (!rest) body.end();
  const head = { method: 'POST', path: '/v3/lease/keepalive', headers: {} };
  const request = await new Promise<ClassifiedRequest>((resolve) => classify(head, body, resolve));
  if (rest) body.end(rest);
  expect([request.use, request.body && (await text(request.body))]).toEqual([use, first + rest]);
});

it('a request with Prefer is framed unless it may wait', () => {
  const framed = (prefer: string) =>
    smallRequestIn(Buffer.from(rawRequest('GET /v1/kv/a', null, `Prefer: ${prefer}`)));
  expect(framed('tenant-id=_')).not.toBeNull();
  expect(framed('tenant-id=_, Wait=30')).toBeNull();
});

it('a gRPC client can connect after HTTP clients have taken the spare files', async () => {
  const files = new OpenFiles(1_000, () => {});
  while (files.hasOwnRoom()) files.addClient(new EventEmitter(), () => {})();
  const { promise, resolve } = Promise.withResolvers<string>();
  const handlers = { http1: () => {}, http2: () => resolve('served'), refused: resolve };
  const listener = new Connections(handlers, null, 10, 1_000, files);
  const session = openSession(`127.0.0.1:${await listener.listen('127.0.0.1:0')}`);
  session.request().on('error', () => {});
  onTestFinished(() => {
    session.destroy();
    listener.close();
    listener.destroy();
  });
  expect(await promise).toBe('served');
});
