/**
 * Tests batches on a socket to the service. Each call gets its own response, and a broken socket
 * never reports a write as failed.
 */
import { EventEmitter } from 'node:events';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import type { WebSocket } from 'ws';
import { outcomeUnknown } from '../../../etcd/node/bridge/common/status.ts';
import { UpstreamBatchSocket } from '../../../etcd/node/bridge/upstream/batch-socket.ts';
import {
  BatchAnswersSchema,
  BatchedCallSchema,
  BatchRequestSchema,
} from '../../../src/common/gen/batch_pb.js';

class FakeSocket extends EventEmitter {
  readonly OPEN = 1;
  readyState = 1;
  readonly sent: (Uint8Array | string)[] = [];

  send(data: Uint8Array | string): void {
    this.sent.push(data);
  }

  respond(...calls: number[]): void {
    const outcome = { case: 'response', value: new Uint8Array([1]) } as const;
    const answers = calls.map((call) => ({ call, outcome }));
    const message = toBinary(BatchAnswersSchema, create(BatchAnswersSchema, { answers }));
    this.emit('message', Buffer.from(message), true);
  }
}

function setUp() {
  const fake = new FakeSocket();
  const socket = new UpstreamBatchSocket(fake as unknown as WebSocket);
  const received: string[] = [];
  const callNamed = (name: string) => ({
    call: create(BatchedCallSchema, { rpc: name }),
    onResponse: () => received.push(name),
    reject: ({ message }: Error) => received.push(`${name}: ${message}`),
  });
  return { fake, socket, received, callNamed };
}

it('each call gets its own response, and a batch resolves with its last one', async () => {
  const { fake, socket, received, callNamed } = setUp();
  const finished: string[] = [];
  void socket.send([callNamed('a'), callNamed('b')]).then(() => finished.push('first'));
  void socket.send([callNamed('c')]).then(() => finished.push('second'));
  const calls = fake.sent.map(
    (message) => fromBinary(BatchRequestSchema, message as Uint8Array).calls,
  );
  expect(calls.map((all) => all.map(({ rpc }) => rpc))).toEqual([['a', 'b'], ['c']]);
  fake.respond(2, 1);
  await Promise.resolve();
  expect([received, finished]).toEqual([['c', 'b'], ['second']]);
  fake.respond(0);
  await Promise.resolve();
  expect([received, finished, socket.isUsed]).toEqual([
    ['c', 'b', 'a'],
    ['second', 'first'],
    false,
  ]);
});

it('a receipt is echoed, which proves that the bridge is reading', () => {
  const { fake } = setUp();
  fake.emit('message', Buffer.from('receipt'), false);
  expect(fake.sent).toEqual(['receipt']);
});

it('the outcome of a call is unknown if the socket breaks', async () => {
  const { fake, socket, received, callNamed } = setUp();
  const sent = socket.send([callNamed('a'), callNamed('b')]);
  fake.respond(0);
  fake.emit('close');
  await sent;
  expect(received).toEqual(['a', `b: ${outcomeUnknown().message}`]);
});
