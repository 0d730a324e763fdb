// @module-tag long
/**
 * For any order of writes, compactions, pages, hibernations and crashes, each watch receives
 * exactly the history from its start, in order and in whole revisions. Progress is never reported
 * ahead of it.
 */
import { describe, expect, it } from 'vitest';
import { endOf } from '../../../src/kv/common/position.ts';
import { watchBounds } from '../../../src/kv/reads/events.ts';
import { attachmentBytesMax } from '../../../src/node-do/watch/attachments.ts';
import { bytes, compact, del, Machine, set, text, txn } from '../../kv/support.ts';
import { eventText, type FakeSocket, TestHub } from '../../sim/watch/hub-client.ts';
import { Random } from '../../support/random.ts';
import { seedsFor } from '../../support/seed.ts';
import { scaled } from '../../support/settings.ts';

/** The router's state for a watch (see src/watch/session.ts). */
interface Watcher {
  readonly key: string;
  readonly end: string;
  readonly from: number;
  readonly prevKv: boolean;
  readonly events: string[];
  held: string[];
  next: number;
  /**
   * Whether the watch was created on this socket, so that the hub's progress messages apply to it.
   */
  created: boolean;
  awaitsMore: boolean;
  /** Canceled, or compacted. */
  ended: boolean;
}

const keys = ['a', 'b', 'c', 'ca', 'd'];
const runs = seedsFor(scaled(20));

/** Writes one revision, which spans several pages if the value is large. */
const putAll = (value: string) =>
  txn({
    success: keys.map((key) => ({
      request: { case: 'requestPut', value: { key: bytes(key), value: bytes(value) } },
    })),
  });

/** Drops the previous value, which may be compacted by the time that it is read. */
const withoutPrevious = (encoded: Uint8Array) => eventText(encoded).split(' was ')[0] as string;

class Run {
  readonly random: Random;
  readonly at = new TestHub(new Machine());
  readonly watchers: Watcher[] = [];
  readonly history: { rev: number; line: string; key: string }[] = [];
  socket: FakeSocket;

  /** With `isCrowded`, the watches exceed what the object can keep when it hibernates. */
  constructor(seed: number, isCrowded: boolean) {
    this.random = new Random(seed);
    this.socket = this.at.open();
    if (isCrowded) this.addWatch('x'.repeat(attachmentBytesMax));
  }

  /** A socket whose watches were not kept is closed when the object wakes. */
  hibernate(): void {
    this.at.hibernate();
    if (this.socket.closed !== null) this.reconnect();
  }

  /** Simulates a crash of the member: a new socket resumes each watch from its position. */
  reconnect(): void {
    this.read();
    this.socket.close(1012, 'aborted');
    this.at.hibernate();
    this.socket = this.at.open();
    for (const [slot, watcher] of this.watchers.entries()) {
      watcher.held = [];
      watcher.awaitsMore = false;
      watcher.created = false;
      if (!watcher.ended) this.create(watcher, slot);
    }
  }

  create({ key, end, next, prevKv }: Watcher, slot: number): void {
    this.at.watch(this.socket, slot, key, { end, from: BigInt(next), prevKv });
  }

  read(): void {
    for (const { tell, revision } of this.socket.take()) {
      const created = tell.case === 'created' && this.watchers[tell.value];
      if (created) created.created = true;
      if (tell.case === 'events') this.take(tell.value);
      if (tell.case === 'canceled') {
        const watcher = this.watchers[tell.value.slot];
        if (!watcher) throw new Error('no such watch');
        if (!watcher.ended) expect(watcher.next).toBeLessThan(Number(tell.value.compactRevision));
        watcher.ended = true;
      }
      if (tell.case === 'progress')
        for (const watcher of this.watchers)
          if (watcher.created && !watcher.ended)
            watcher.next = Math.max(watcher.next, Number(revision) + 1);
    }
  }

  private take({
    slot,
    events,
    through,
    more,
  }: {
    slot: number;
    events: Uint8Array[];
    through: bigint;
    more: boolean;
  }) {
    const watcher = this.watchers[slot];
    if (!watcher || watcher.ended) throw new Error('no such watch');
    const all = [...watcher.held, ...events.map(withoutPrevious)];
    const revisionOf = (line: string) => Number(line.split('@')[1]);
    watcher.events.push(...all.filter((line) => revisionOf(line) <= Number(through)));
    watcher.held = all.filter((line) => revisionOf(line) > Number(through));
    for (const line of all) expect(revisionOf(line)).toBeGreaterThanOrEqual(watcher.next);
    watcher.next = Math.max(watcher.next, Number(through) + 1);
    watcher.awaitsMore ||= more;
  }

  write(): void {
    const { random, at } = this;
    const value = random.next() < 0.1 ? 'x'.repeat(120_000) : String(random.integer(0, 99));
    const key = random.pick(keys);
    const before = at.machine.machine.revision;
    const command = random.pick([
      ...Array.from({ length: 7 }, () => set(key, value)),
      del({ key: bytes(key), rangeEnd: bytes('d') }),
      putAll(value),
    ]);
    at.apply(...Array.from({ length: random.integer(1, 3) }, () => command));
    const { changes } = at.machine.machine.changes(endOf(before), at.machine.machine.revision, 1e9);
    for (const change of changes)
      this.history.push({
        rev: change.rev,
        key: text(change.key),
        line: eventText(at.machine.machine.event(change, false)),
      });
  }

  addWatch(key = this.random.pick(keys)): void {
    const { revision } = this.at.machine.machine;
    const end = this.random.pick(['', 'z', '\0']);
    const from = this.random.integer(1, revision + 3);
    const prevKv = this.random.next() < 0.5;
    const flags = { prevKv, created: false, awaitsMore: false, ended: false };
    const slot = this.watchers.length;
    const watcher: Watcher = { key, end, from, events: [], held: [], next: from, ...flags };
    this.watchers.push(watcher);
    this.create(watcher, slot);
  }

  /** Cancels a random watch. No more of its events may follow, wherever it is in its history. */
  cancel(): void {
    this.read();
    const slot = this.random.integer(0, this.watchers.length);
    const watcher = this.watchers[slot];
    if (!watcher) return;
    watcher.ended = true;
    watcher.awaitsMore = false;
    this.at.request(this.socket, { case: 'cancel', value: slot });
  }

  async step(): Promise<void> {
    const { random, at } = this;
    const dice = random.next();
    if (dice < 0.5) this.write();
    else if (dice < 0.6) this.addWatch();
    else if (dice < 0.7) await at.turn();
    else if (dice < 0.8) this.takeMore();
    else if (dice < 0.86) this.hibernate();
    else if (dice < 0.9) this.reconnect();
    else if (dice < 0.93) at.apply(compact(random.integer(1, at.machine.machine.revision)));
    else if (dice < 0.94) this.cancel();
    else if (dice < 0.96) at.request(this.socket, { case: 'progress', value: true });
    else this.read();
  }

  takeMore(): void {
    this.read();
    for (const [slot, watcher] of this.watchers.entries()) {
      if (!watcher.awaitsMore) continue;
      watcher.awaitsMore = false;
      this.at.request(this.socket, { case: 'more', value: slot });
    }
  }

  check(watcher: Watcher): void {
    const { start, end } = watchBounds(bytes(watcher.key), bytes(watcher.end));
    const matching = this.history.filter(
      ({ rev, key }) =>
        rev >= watcher.from && key >= text(start) && (end === null || key < text(end)),
    );
    const expected = watcher.ended ? matching.filter(({ rev }) => rev < watcher.next) : matching;
    expect(watcher.events).toEqual(expected.map(({ line }) => line));
  }
}

async function runToEnd(run: Run): Promise<void> {
  for (let step = 0; step < 250; step += 1) await run.step();
  for (let round = 0; ; round += 1) {
    await run.at.settle();
    run.read();
    if (!run.watchers.some(({ awaitsMore }) => awaitsMore)) break;
    // Every page advances a watch by at least one change.
    expect(round).toBeLessThan(run.history.length * run.watchers.length);
    run.takeMore();
  }
  expect(run.socket.closed).toBeNull();
  for (const watcher of run.watchers) run.check(watcher);
  expect(run.watchers.filter(({ events }) => events.length > 0).length).toBeGreaterThan(3);
}

describe('a watch at a member', { tags: 'scaled' }, () => {
  it.each(runs)('receives every event exactly once (seed %i)', (seed) =>
    runToEnd(new Run(seed, false)),
  );

  it('catches up with a backlog of over 100 pages', () => runToEnd(new Run(81020131, false)));

  it.each(runs)(
    "misses nothing even if its socket's attachment overflows (seed %i)",
    { tags: 'long' },
    (seed) => runToEnd(new Run(seed, true)),
  );
});
