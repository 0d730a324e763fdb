/** The outbox queues a watch stream's responses while an earlier one is in flight. */
import { create } from '@bufbuild/protobuf';
import { beforeEach, expect, it } from 'vitest';
import { WatchOutbox } from '../../../etcd/worker/watch-outbox.ts';
import { type WatchResponse, WatchResponseSchema } from '../../../src/common/gen/rpc_pb.js';

const sent: string[] = [];
let arrive: (() => void)[];
let outbox: WatchOutbox;

beforeEach(() => {
  sent.length = 0;
  arrive = [];
  outbox = new WatchOutbox(({ watchId, events, header }) => {
    sent.push(`${watchId}: ${events.map(({ kv }) => kv?.modRevision)} at ${header?.revision}`);
    return new Promise((resolve) => arrive.push(() => resolve(true)));
  });
});

function events(watchId: number, revision: number, valueBytes = 0): WatchResponse {
  const kv = { modRevision: BigInt(revision), value: new Uint8Array(valueBytes) };
  const header = { revision: BigInt(revision) };
  return create(WatchResponseSchema, { watchId: BigInt(watchId), header, events: [{ kv }] });
}

async function deliverAll(): Promise<void> {
  while (arrive.length > 0) {
    arrive.shift()?.();
    await new Promise((resolve) => setImmediate(resolve));
  }
}

it('queued events of one watch are merged into one response, in order', async () => {
  for (const revision of [2, 3, 4]) await outbox.push(events(1, revision));
  await outbox.push(events(2, 5));
  await outbox.push(create(WatchResponseSchema, { watchId: 2n, canceled: true }));
  await outbox.push(events(1, 6));
  await deliverAll();
  expect(sent).toEqual(['1: 2 at 2', '1: 3,4 at 4', '2: 5 at 5', '2:  at undefined', '1: 6 at 6']);
});

it('a full outbox blocks the producer until the client reads', async () => {
  await outbox.push(events(1, 2));
  let isTaken = false;
  const queued = outbox.push(events(1, 3, 64 * 1024)).then((isOpen) => {
    isTaken = true;
    return isOpen;
  });
  await new Promise((resolve) => setImmediate(resolve));
  expect(isTaken).toBe(false);
  await deliverAll();
  expect(await queued).toBe(true);
});

it('queued responses are dropped when the stream stops', async () => {
  await outbox.push(events(1, 2));
  await outbox.push(events(1, 3));
  outbox.stop();
  await deliverAll();
  expect(sent).toEqual(['1: 2 at 2']);
  expect(await outbox.push(events(1, 4))).toBe(false);
});
