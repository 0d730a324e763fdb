/**
 * `node --expose-gc bench/watch-memory.ts` measures the memory of a small event that is queued in
 * the router for a slow reader, compared with the size that the router accounts for it. It also
 * measures the memory of a watch at a member. The limits in src/watch/watch.ts and
 * src/node-do/watch/hub.ts are based on these figures.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { EventSchema } from '../src/common/gen/mvcc_pb.js';
import { WatchEventsSchema } from '../src/common/gen/watch_pb.js';
import { Account } from '../src/common/memory/account.ts';
import { MessageQueue } from '../src/watch/queue.ts';
import { Watch } from '../src/watch/watch.ts';
import { bytes, Machine } from '../test/kv/support.ts';
import { TestHub } from '../test/sim/watch/hub-client.ts';

const count = 20_000;

/** Returns the bytes in use after a full garbage collection. */
function usedBytes(): number {
  if (!globalThis.gc) throw new Error('run with --expose-gc');
  for (let round = 0; round < 3; round += 1) globalThis.gc();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

/**
 * Returns the bytes per item. `build` must create `count` items, which are retained until they have
 * been measured.
 */
function bytesPerItem(build: () => unknown): number {
  const before = usedBytes();
  const kept = [build()];
  const after = usedBytes();
  kept.length = 0;
  return Math.round((after - before) / count);
}

function eventAt(revision: number, withPrevious: boolean): Uint8Array {
  const kv = { key: bytes('a key'), value: bytes('a value'), modRevision: BigInt(revision) };
  const more = { createRevision: 2n, version: 3n, lease: 0n };
  const event = { kv: { ...kv, ...more }, ...(withPrevious && { prevKv: { ...kv, ...more } }) };
  return toBinary(EventSchema, create(EventSchema, event as never));
}

/**
 * Returns events as the router decodes them from a member's message: as views of the message's
 * bytes.
 */
function receivedEvents(
  from: number,
  length: number,
  withPrevious: boolean,
): readonly Uint8Array[] {
  const events = Array.from({ length }, (_, at) => eventAt(from + at + 1, withPrevious));
  const value = create(WatchEventsSchema, { events });
  return fromBinary(WatchEventsSchema, toBinary(WatchEventsSchema, value)).events;
}

/** `eventsPerMessage` is large for history, and 1 for live events. */
function measureQueuedEvents(withPrevious: boolean, eventsPerMessage: number): string {
  const queue = new MessageQueue(Number.POSITIVE_INFINITY);
  const bytesEach = bytesPerItem(() => {
    const spec = { key: bytes('a'), rangeEnd: bytes('b'), from: 1n };
    const watch = new Watch(0, spec, new Account('watchQueues', queue));
    for (let from = 0; from < count; from += eventsPerMessage) {
      for (const event of receivedEvents(from, eventsPerMessage, withPrevious))
        watch.addEvent(fromBinary(EventSchema, event));
      const revision = BigInt(from + eventsPerMessage);
      const header = { clusterId: 1n, memberId: 2n, raftTerm: 3n, revision };
      const { events, bytes: counted } = watch.takeEvents(header.revision);
      queue.push({ type: 'events', slot: 0, header, events }, counted);
    }
    return queue;
  });
  return `${bytesEach} bytes, ${Math.round(queue.bytes / count)} counted`;
}

/** Measures watches of different keys, with `perSocket` watches on each socket. */
function measureWatches(perSocket: number): string {
  const bytesEach = bytesPerItem(() => {
    const hub = new TestHub(new Machine());
    for (let socket = hub.open(), n = 0; n < count; n += 1) {
      if (n % perSocket === 0) socket = hub.open();
      hub.watch(socket, n % perSocket, `/registry/pods/default/${n}`);
      socket.take();
      // The runtime stores attachments outside the heap.
      socket.attachment = null;
    }
    return hub;
  });
  return `${bytesEach} bytes`;
}

console.log(`an event of history: ${measureQueuedEvents(false, 1_000)}`);
console.log(`with its previous value: ${measureQueuedEvents(true, 1_000)}`);
console.log(`an event that has just happened: ${measureQueuedEvents(false, 1)}`);
console.log(`a watch, 10,000 on a socket: ${measureWatches(10_000)}`);
console.log(`a watch and its socket: ${measureWatches(1)}`);
