/**
 * How many chunks of a snapshot share a message, and when none is sent
 * (src/node-do/peers/README.md).
 */
import { describe, expect, it } from 'vitest';
import {
  ChunkSender,
  type ChunkSource,
  chunksPerMessageMax,
} from '../../src/node-do/peers/chunk-sender.ts';
import type { MemberId, Message, Snapshot } from '../../src/raft/types.ts';

const chunkBytesMax = 10;
const lastChunk = 40;
const configuration = { voters: [], outgoing: [], learners: [] };

/** A snapshot whose n-th chunk contains n. `turns` are the events that its reader waits for. */
class Source implements ChunkSource {
  readonly chunkBytesMax = chunkBytesMax;
  readonly sent: (Message & Snapshot)[] = [];
  readonly turns: (() => void)[] = [];
  readsInTurn = 0;
  chunkBytes = 1;
  isOpen = true;
  far = true;
  window = Number.POSITIVE_INFINITY;
  /** How long the reply to this many chunks takes. */
  replyMs = (_chunks: number) => 0;
  private time = 0;

  now(): number {
    return this.time;
  }

  roundTripMs(): number {
    return this.replyMs(0);
  }

  yieldTurn(): Promise<void> {
    return new Promise((resolve) => this.turns.push(resolve));
  }

  read(_: string, cursor: string) {
    this.readsInTurn += 1;
    const number = Number(cursor);
    const data = new Uint8Array(this.chunkBytes).fill(number);
    return this.isOpen ? { data, next: number < lastChunk ? `${number + 1}` : null } : null;
  }

  windowBytes(): number {
    return this.window;
  }

  isFar(): boolean {
    return this.far;
  }

  send(message: Message): void {
    if (message.type !== 'snapshot') return;
    this.sent.push(message);
    this.time += this.replyMs((message.chunk?.data.length ?? 0) / this.chunkBytes);
  }

  /** Gives the readers `count` events. */
  async pass(count = 100): Promise<void> {
    for (let turn = 0; turn < count && this.turns.length > 0; turn += 1) {
      this.readsInTurn = 0;
      this.turns.shift()?.();
      await new Promise(setImmediate);
      expect(this.readsInTurn).toBeLessThanOrEqual(1);
    }
  }
}

function request(cursor: string, readPosition = 0): Message & Snapshot {
  return {
    type: 'snapshot',
    from: 'A' as MemberId,
    to: 'B' as MemberId,
    boot: 1,
    term: 1,
    commit: 1,
    readPosition,
    barrier: 0,
    knownBoot: 0,
    knownMatch: 0,
    chunk: null,
    snapshot: { id: 's', index: 1, term: 1, configuration },
    cursor,
  };
}

/**
 * Requests chunks `times` times in a row, as a follower does, and returns how many each message
 * held.
 */
async function counts(sender: ChunkSender, source: Source, times: number): Promise<number[]> {
  const lengths: number[] = [];
  let cursor = source.sent.at(-1)?.chunk?.next ?? '0';
  for (let time = 0; time < times; time += 1) {
    void sender.send(request(cursor));
    await source.pass();
    const { data, next } = source.sent.at(-1)?.chunk ?? { data: [], next: null };
    expect(data[0]).toBe(Number(cursor));
    lengths.push(data.length / source.chunkBytes);
    cursor = next ?? '0';
  }
  return lengths;
}

/** Returns a sender whose next message holds the maximum number of chunks. */
async function grownSender(source: Source): Promise<ChunkSender> {
  const sender = new ChunkSender(source);
  await counts(sender, source, 3);
  source.sent.length = 0;
  return sender;
}

describe('snapshot chunks', () => {
  it('are sent in growing batches, and each is read in its own event', async () => {
    const source = new Source();
    expect(await counts(new ChunkSender(source), source, 5)).toEqual([
      1,
      2,
      4,
      chunksPerMessageMax,
      chunksPerMessageMax,
    ]);
  });

  it('are sent one by one to a nearby follower', async () => {
    const source = new Source();
    source.far = false;
    expect(await counts(new ChunkSender(source), source, 4)).toEqual([1, 1, 1, 1]);
  });

  it('are batched only as far as their reply arrives before the quorum check times out', async () => {
    const source = new Source();
    source.replyMs = (chunks) => 200 + 80 * chunks;
    const sender = new ChunkSender(source);
    expect(await counts(sender, source, 4)).toEqual([1, 2, 2, 2]);
    source.replyMs = (chunks) => 200 + 150 * chunks;
    expect(await counts(sender, source, 4)).toEqual([2, 1, 1, 1]);
  });

  it('are still batched for a follower whose round trip alone exceeds that timeout', async () => {
    const source = new Source();
    source.replyMs = (chunks) => 500 + 20 * chunks;
    expect(await counts(new ChunkSender(source), source, 4)).toEqual([1, 2, 4, 8]);
  });

  it('are sent one by one again after a loss', async () => {
    const source = new Source();
    const sender = new ChunkSender(source);
    await counts(sender, source, 4);
    void sender.send(request(source.sent.at(-1)?.cursor ?? ''));
    await source.pass();
    expect(source.sent.at(-1)?.chunk?.data.length).toBe(1);
    expect(await counts(sender, source, 2)).toEqual([2, 4]);
  });

  it('are sent in smaller batches if they are large', async () => {
    const source = new Source();
    source.chunkBytes = 3 * chunkBytesMax;
    expect(await counts(new ChunkSender(source), source, 4)).toEqual([1, 1, 2, 3]);
  });

  it('are not sent if their snapshot is closed during the read', async () => {
    const source = new Source();
    const sender = await grownSender(source);
    void sender.send(request('7'));
    await source.pass(2);
    source.isOpen = false;
    await source.pass();
    expect(source.sent).toEqual([]);
  });

  it('are sent once, with the latest read position, if they are requested again during the read', async () => {
    const source = new Source();
    const sender = await grownSender(source);
    void sender.send(request('7', 1));
    await source.pass(2);
    void sender.send(request('7', 2));
    await source.pass();
    expect(source.sent.map(({ readPosition }) => readPosition)).toEqual([2]);
  });

  it('are dropped if the follower requests other chunks during the read', async () => {
    const source = new Source();
    const sender = await grownSender(source);
    void sender.send(request('7'));
    await source.pass(2);
    void sender.send(request('9'));
    await source.pass();
    expect(source.sent.map(({ cursor }) => cursor)).toEqual(['9']);
  });
});
