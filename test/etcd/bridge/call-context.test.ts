/** Tests the context of a grpc-js call. */
import { once } from 'node:events';
import { Server, ServerCredentials } from '@grpc/grpc-js';
import { expect, it } from 'vitest';
import { contextOf } from '../../../etcd/node/bridge/common/call-context.ts';
import { definitionOf } from '../../../etcd/node/bridge/grpc/server.ts';
import { KV } from '../../../src/common/gen/rpc_pb.js';
import { frame } from '../../../src/common/protocol/encoding/frames.ts';
import { openSession, openStream, resultOf } from '../../support/raw-grpc.ts';

it("a call's signal aborts when the client has read the response, not when it is sent", async () => {
  const server = new Server();
  const signals: AbortSignal[] = [];
  server.addService(
    { put: definitionOf(KV.method.put) },
    {
      put: (
        call: Parameters<typeof contextOf>[0],
        callback: (error: null, message: Buffer) => void,
      ) => {
        signals.push(contextOf(call).signal);
        callback(null, Buffer.alloc(1_000_000));
      },
    },
  );
  const port = await new Promise<number>((resolve) =>
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_, at) => resolve(at)),
  );
  const session = openSession(`127.0.0.1:${port}`);
  const stream = openStream(session, 'etcdserverpb.KV/Put');
  stream.end(frame(0, new Uint8Array()));
  await once(stream, 'response');
  expect(signals.map(({ aborted }) => aborted)).toEqual([false]);
  await resultOf(stream);
  await expect.poll(() => signals[0]?.aborted).toBe(true);
  session.close();
  server.forceShutdown();
});
