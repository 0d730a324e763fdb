/**
 * Idempotent commands, which take effect once however often they are in the log, and their stored
 * results.
 */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { CommandSchema, OnceSchema } from '../../src/common/gen/command_pb.js';
import { maxRequestBytes, onceKeptMs, onceRepeatedMs } from '../../src/common/protocol/limits.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import type { CommandResult } from '../../src/kv/state-machine.ts';
import { Random } from '../support/random.ts';
import { testSeed } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';
import { bytes, Machine, MemberMachine, set } from './support.ts';
import { clearAll, Transfer } from './transfer.ts';

type Op = MessageInitShape<typeof CommandSchema>['op'];

const hash = (text: string): Uint8Array => {
  const hashed = new Uint8Array(16);
  hashed.set(bytes(text));
  return hashed;
};

interface OnceRequest {
  readonly key: string;
  readonly request?: string;
  readonly time?: number;
  readonly op?: Op;
}

const putOf = (key: string, value = ''): Op => ({
  case: 'put',
  value: { key: bytes(key), value: bytes(value) },
});

/** A put to the key of the same name, unless another command is given. */
function once({ key, request = 'r', time = start, op = putOf(key) }: OnceRequest): Uint8Array {
  const value = create(OnceSchema, {
    keyHash: hash(key),
    requestHash: hash(request),
    timeMs: BigInt(time),
    command: { op: op as never },
  });
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'once', value } }));
}

const start = 1_800_000_000_000;

const revisionOrError = (result: CommandResult | undefined): unknown =>
  result?.ok ? Number(result.response.value && revisionIn(result)) : result?.error;

function revisionIn(result: CommandResult & { ok: true }): bigint {
  const { value } = result.response;
  return 'header' in value ? (value.header?.revision ?? 0n) : 0n;
}

const kept = (machine: Machine): unknown =>
  machine.sql.first('SELECT once_last - once_first + 1 FROM kv_meta')?.[0];
/** Includes the row of the last evicted result. */
const rows = (machine: Machine): unknown => machine.sql.first('SELECT count(*) FROM kv_once')?.[0];

/** Stores a row for each result. packed-responses.test.ts compares rules 19 with this. */
class PlainMachine extends Machine {
  override apply(...commands: Uint8Array[]): CommandResult[] {
    return this.applyEntry(encodeBatch(commands, 18));
  }
}

describe('an idempotent command', () => {
  test('returns the first result when it is retried, and changes nothing', () => {
    const machine = new Machine();
    expect(revisionOrError(machine.apply(once({ key: 'a' }))[0])).toBe(2);
    machine.apply(set('a', 'other'));
    const before = machine.hash();
    expect(revisionOrError(machine.apply(once({ key: 'a' }))[0])).toBe(2);
    expect([machine.hash(), machine.contents()]).toEqual([before, ['a=other']]);
  });

  test('is deduplicated within an entry, after a restart, and on every member', () => {
    const [machine, other] = [new Machine(), new Machine()];
    const results = machine.apply(once({ key: 'a' }), set('b'), once({ key: 'a' }));
    expect(results.map(revisionOrError)).toEqual([2, 3, 2]);
    machine.reopen();
    expect(revisionOrError(machine.apply(once({ key: 'a' }))[0])).toBe(2);
    for (const entry of machine.entries) other.applyEntry(entry);
    expect(other.results).toEqual(machine.results);
    expect(other.hash()).toBe(machine.hash());
  });

  test.each<[string, Op]>([
    ['a put with prev_kv', { case: 'put', value: { key: bytes('x'), prevKv: true } }],
    ['a delete', { case: 'deleteRange', value: { key: bytes('x'), prevKv: true } }],
    [
      'a transaction',
      {
        case: 'txn',
        value: {
          success: [
            { request: { case: 'requestRange', value: { key: bytes('x') } } },
            { request: { case: 'requestPut', value: { key: bytes('y') } } },
          ],
        },
      },
    ],
    ['a grant', { case: 'leaseGrant', value: { ID: 7n, TTL: 60n } }],
  ])('returns an identical result when %s is retried', (_, op) => {
    const machine = new Machine();
    machine.apply(set('x', 'was'));
    const [first] = machine.apply(once({ key: 'k', op }));
    const dump = machine.dump();
    machine.reopen();
    const [second] = machine.apply(once({ key: 'k', op }));
    expect(first?.ok).toBe(true);
    expect(second).toEqual(first);
    expect(machine.dump().filter((row) => !row.startsWith('kv_meta'))).toEqual(
      dump.filter((row) => !row.startsWith('kv_meta')),
    );
  });

  test('refuses a different request with the same key, and changes nothing', () => {
    const machine = new Machine();
    machine.apply(once({ key: 'a' }));
    const other = once({ key: 'a', request: 'other', op: putOf('b') });
    expect(revisionOrError(machine.apply(other)[0])).toBe('IdempotencyMismatch');
    expect(machine.contents()).toEqual(['a=']);
    expect(revisionOrError(machine.apply(once({ key: 'a' }))[0])).toBe(2);
  });

  test('stores a final error too, so a retry cannot succeed later', () => {
    const machine = new Machine();
    const op: Op = { case: 'put', value: { key: bytes('x'), ignoreValue: true } };
    expect(revisionOrError(machine.apply(once({ key: 'k', op }))[0])).toBe('KeyNotFound');
    machine.apply(set('x'));
    expect(revisionOrError(machine.apply(once({ key: 'k', op }))[0])).toBe('KeyNotFound');
  });

  test('does not store a retryable error', () => {
    const machine = new Machine({ changes: 1 });
    const [, refused] = machine.apply(set('b'), once({ key: 'a' }));
    expect(revisionOrError(refused)).toBe('TooManyRequests');
    expect(kept(machine)).toBe(0);
    expect(revisionOrError(machine.apply(once({ key: 'a' }))[0])).toBe(3);
  });

  test('is rolled back if its response is too large to store', () => {
    const machine = new Machine({ onceReplyBytes: 1_000 });
    machine.apply(set('big', 'x'.repeat(900)), set('small', 'x'));
    const read = (key: string): Op => ({
      case: 'txn',
      value: {
        success: [
          { request: { case: 'requestPut', value: { key: bytes('n') } } },
          { request: { case: 'requestRange', value: { key: bytes(key) } } },
        ],
      },
    });
    expect(revisionOrError(machine.apply(once({ key: 'k', op: read('big') }))[0])).toBe(
      'ReplyTooLarge',
    );
    expect(machine.contents()).not.toContain('n=');
    expect(revisionOrError(machine.apply(once({ key: 'l', op: read('small') }))[0])).toBe(4);
  });

  test("that is repeated in one entry counts against the entry's response budget", () => {
    const machine = new Machine({ entryReplyBytes: 2_000 });
    machine.apply(set('x', 'y'.repeat(900)));
    const command = once({
      key: 'k',
      op: { case: 'put', value: { key: bytes('x'), prevKv: true } },
    });
    expect(revisionOrError(machine.apply(command)[0])).toBe(3);
    const again = machine.apply(command, command, command).map(revisionOrError);
    expect(again).toEqual([3, 3, 'TooManyRequests']);
  });

  test('accepts a request of the maximum size', () => {
    const machine = new Machine();
    const op: Op = {
      case: 'put',
      value: { key: bytes('k'), value: new Uint8Array(maxRequestBytes - 20) },
    };
    expect(revisionOrError(machine.apply(once({ key: 'k', op }))[0])).toBe(2);
  });
});

describe('a malformed idempotent command', () => {
  const wellFormed = {
    keyHash: hash('k'),
    requestHash: hash('r'),
    timeMs: BigInt(start),
    command: { op: putOf('a') as never },
  };
  test.each<[string, MessageInitShape<typeof OnceSchema>]>([
    ['no inner command', { ...wellFormed, command: undefined as never }],
    ['an unknown inner command', { ...wellFormed, command: {} }],
    ['an inner compaction', { ...wellFormed, command: { op: { case: 'compact', value: {} } } }],
    [
      'a nested idempotent command',
      { ...wellFormed, command: { op: { case: 'once', value: wellFormed } } },
    ],
    ['an inner expiry', { ...wellFormed, command: { op: { case: 'leaseExpire', value: {} } } }],
    ['no hash of a key', { ...wellFormed, keyHash: new Uint8Array(0) }],
    ['a longer hash', { ...wellFormed, keyHash: new Uint8Array(17) }],
    ['no hash of a request', { ...wellFormed, requestHash: new Uint8Array(0) }],
    ['a time out of range', { ...wellFormed, timeMs: 2n ** 64n - 1n }],
  ])('with %s is refused, and nothing is stored', (_, init) => {
    const machine = new Machine();
    const command = create(CommandSchema, { op: { case: 'once', value: init } });
    expect(revisionOrError(machine.apply(toBinary(CommandSchema, command))[0])).toBe('NotCapable');
    expect([machine.contents(), kept(machine)]).toEqual([[], 0]);
  });

  test('is any idempotent command under rules version 1, as on older members', () => {
    const machine = new Machine();
    const [result] = machine.applyEntry(encodeBatch([once({ key: 'a' })], 1));
    expect([revisionOrError(result), machine.contents(), kept(machine)]).toEqual([
      'NotCapable',
      [],
      0,
    ]);
  });
});

describe('a stored result', () => {
  test("is kept for a day, measured by the commands' timestamps", () => {
    const machine = new Machine();
    machine.apply(once({ key: 'a' }));
    const later = start + onceKeptMs;
    expect(revisionOrError(machine.apply(once({ key: 'a', time: later }))[0])).toBe(2);
    expect(revisionOrError(machine.apply(once({ key: 'a', time: later + 1 }))[0])).toBe(3);
    // The new result replaces the old one, even for a request with an older timestamp.
    expect(revisionOrError(machine.apply(once({ key: 'a', time: start }))[0])).toBe(3);
  });

  test('is evicted when it expires, a few per new command and oldest first', () => {
    const machine = new PlainMachine();
    for (let n = 0; n < 10; n += 1) machine.apply(once({ key: `${n}` }));
    const time = start + onceKeptMs + 1;
    machine.apply(once({ key: 'x', time }));
    expect([kept(machine), rows(machine)]).toEqual([7, 8]);
    machine.apply(once({ key: 'y', time }), once({ key: 'z', time }));
    expect([kept(machine), rows(machine)]).toEqual([3, 4]);
    expect(revisionOrError(machine.apply(once({ key: 'x', time }))[0])).toBe(12);
  });

  test('is evicted from a full queue only if its command can no longer be retried', () => {
    const machine = new PlainMachine({ onceRecords: 3 });
    for (const key of ['a', 'b', 'c']) machine.apply(once({ key }));
    const soon = start + onceRepeatedMs - 1;
    expect(revisionOrError(machine.apply(once({ key: 'd', time: soon }))[0])).toBe(
      'TooManyRequests',
    );
    expect(machine.contents()).toEqual(['a=', 'b=', 'c=']);
    expect(revisionOrError(machine.apply(once({ key: 'a', time: soon }))[0])).toBe(2);
    expect(revisionOrError(machine.apply(once({ key: 'd', time: soon + 1 }))[0])).toBe(5);
    expect([kept(machine), rows(machine)]).toEqual([3, 4]);
    // The evicted record's key can be reused, but b's cannot.
    expect(revisionOrError(machine.apply(once({ key: 'b', time: soon + 1 }))[0])).toBe(3);
    expect(revisionOrError(machine.apply(once({ key: 'a', time: soon + 1 }))[0])).toBe(6);
  });

  test('from a clock that was far ahead does not block the queue', () => {
    const machine = new Machine({ onceRecords: 2 });
    machine.apply(once({ key: 'a', time: start + 1e12 }), once({ key: 'b' }));
    expect(revisionOrError(machine.apply(once({ key: 'c' }))[0])).toBe(4);
  });

  test('has a constant cost, and adds no cost to plain commands', () => {
    const machine = new PlainMachine({ onceRecords: 50 });
    const costs: number[][] = [];
    for (let n = 0; n < 200; n += 1) {
      const { rowsRead, rowsWritten } = machine.sql.counters;
      machine.apply(once({ key: `${n}`, time: start + n * onceRepeatedMs }));
      const { counters } = machine.sql;
      costs.push([counters.rowsRead - rowsRead, counters.rowsWritten - rowsWritten]);
    }
    const [read, written] = [0, 1].map((at) =>
      Math.max(...costs.map((cost) => cost[at] as number)),
    );
    expect(read).toBeLessThan(20);
    expect(written).toBeLessThan(12);
    expect(rows(machine)).toBe(51);
    const before = machine.sql.counters.rowsWritten;
    machine.apply(set('plain'));
    // The put writes one history row and the progress row.
    expect(machine.sql.counters.rowsWritten - before).toBe(2);
  });

  test.each([
    "UPDATE kv_once SET key = x'00' WHERE seq = 2",
    "UPDATE kv_once SET request = x'00' WHERE seq = 2",
    'UPDATE kv_once SET time = 1 WHERE seq = 2',
    "UPDATE kv_once SET result = x'00' WHERE seq = 2",
    'UPDATE kv_meta SET once_first = 2',
  ])('is in the logical hash: %s changes it', (statement) => {
    const machine = new PlainMachine();
    machine.apply(once({ key: 'a' }), once({ key: 'b' }));
    const before = machine.hash();
    machine.sql.run(statement);
    machine.reopen();
    expect(machine.hash()).not.toBe(before);
  });
});

describe('a snapshot', () => {
  /** Returns a machine that has evicted some results and has an open snapshot. */
  function opened(): { from: Machine; hash: string } {
    const from = new PlainMachine({ onceRecords: 10 });
    for (let n = 0; n < 25; n += 1)
      from.apply(once({ key: `${n}`, time: start + n * onceRepeatedMs }));
    from.machine.openSnapshot('s');
    return { from, hash: from.hash() };
  }

  test.each([1, 300, 1 << 18])('carries the stored results, in chunks of %i bytes', (maxBytes) => {
    const { from, hash: before } = opened();
    const to = new Machine({ onceRecords: 10 });
    let n = 25;
    new Transfer(from, to, 's', maxBytes).run(() => {
      // The sender evicts all results that the snapshot sees.
      for (let more = 0; more < 4; more += 1, n += 1)
        from.apply(once({ key: `${n}`, time: start + n * onceRepeatedMs }));
      from.reopen();
      to.reopen();
    });
    expect(to.hash()).toBe(before);
    expect(kept(to)).toBe(10);
    for (let at = to.machine.appliedIndex; at < from.entries.length; at += 1)
      expect(to.applyEntry(from.entries[at] as Uint8Array)).toEqual(from.results[at]);
    expect(to.hash()).toBe(from.hash());
    const time = start + 24 * onceRepeatedMs;
    for (const machine of [from, to])
      expect(revisionOrError(machine.apply(once({ key: `${n - 1}`, time }))[0])).toBe(n + 1);
  });

  test('retains the rows that it sees while it is open, and they are deleted in steps afterwards', () => {
    const { from } = opened();
    for (let n = 25; n < 60; n += 1)
      from.apply(once({ key: `${n}`, time: start + n * onceRepeatedMs }));
    expect([kept(from), rows(from)]).toEqual([10, 46]);
    from.machine.closeSnapshot();
    for (let n = 60; n < 64; n += 1)
      from.apply(once({ key: `${n}`, time: start + n * onceRepeatedMs }));
    expect([kept(from), rows(from)]).toEqual([10, 11]);
  });

  test('that has only stored results is cleared when it is abandoned', () => {
    const from = new Machine();
    from.apply(once({ key: 'k', op: { case: 'deleteRange', value: { key: bytes('none') } } }));
    from.machine.openSnapshot('s');
    const to = new Machine();
    const transfer = new Transfer(from, to, 's', 1);
    transfer.step();
    expect(to.machine.receiving?.cursor).toBe('#1');
    to.sql.transaction(() => {
      const chunk = from.machine.readChunk('s', '#1', 1);
      expect(chunk?.next).toBeNull();
      to.machine.receiveChunk('s', '#1', chunk?.data ?? new Uint8Array(), '#2');
      to.machine.abandonReceive();
    });
    expect(to.sql.first('SELECT count(*) FROM kv_once_1')).toEqual([1]);
    clearAll(to, 2);
    expect(to.sql.first('SELECT count(*) FROM kv_once_1')).toEqual([0]);
  });
});

/** A naive model, which keeps the results in an array and scans it for every request. */
class NaiveOnces {
  private kept: { key: string; request: string; time: number; revision: number }[] = [];
  revision = 1;
  private readonly max: number;

  constructor(max: number) {
    this.max = max;
  }

  apply(key: string, request: string, time: number, mayGrow: boolean): unknown {
    const known = this.kept.findLast((record) => record.key === key);
    if (known && time - known.time <= onceKeptMs)
      return known.request === request ? known.revision : 'IdempotencyMismatch';
    const oldest = this.kept[0];
    const isYoung = (record: { time: number }) => Math.abs(time - record.time) < onceRepeatedMs;
    if (oldest && this.kept.length >= (mayGrow ? 10 : 1) * this.max && isYoung(oldest))
      return 'TooManyRequests';
    this.revision += 1;
    for (let gone = 0; gone < 4; gone += 1) {
      const first = this.kept[0];
      const isOld = first && time - first.time > onceKeptMs;
      if (!first || (this.kept.length < this.max && !isOld) || (mayGrow && isYoung(first))) break;
      this.kept.shift();
    }
    this.kept.push({ key, request, time, revision: this.revision });
    return this.revision;
  }

  get count(): number {
    return this.kept.length;
  }
}

test('any sequence of idempotent commands matches a naive model', {
  tags: ['long', 'scaled'],
}, async () => {
  const anyRequest = fc.record({
    key: fc.constantFrom('a', 'b', 'c', 'd', 'e', 'f'),
    request: fc.constantFrom('r', 'r', 'r', 's'),
    elapsed: fc.constantFrom(0, 1_000, onceRepeatedMs, onceKeptMs / 2, onceKeptMs + 1, -5_000),
    snapshot: fc.constantFrom('open', 'close', 'no', 'no', 'no'),
  });
  await fc.assert(
    fc.property(
      fc.array(anyRequest, { minLength: 10, maxLength: 40 }),
      fc.nat(40),
      (requests, adoptedAt) => {
        const [machine, other] = [new Machine({ onceRecords: 4 }), new Machine({ onceRecords: 4 })];
        const naive = new NaiveOnces(4);
        let time = start;
        for (const [at, { key, request, elapsed, snapshot }] of requests.entries()) {
          time += elapsed;
          if (snapshot === 'open' && !machine.machine.snapshot) machine.machine.openSnapshot('s');
          if (snapshot === 'close') machine.machine.closeSnapshot();
          const rules = at < adoptedAt ? 20 : 21;
          const [result] = machine.applyEntry(encodeBatch([once({ key, request, time })], rules));
          other.applyEntry(machine.entries.at(-1) as Uint8Array);
          expect(revisionOrError(result)).toBe(naive.apply(key, request, time, rules === 21));
          expect(kept(machine)).toBe(naive.count);
          expect(machine.machine.revision).toBe(naive.revision);
          expect(other.hash()).toBe(machine.hash());
        }
      },
    ),
    { numRuns: scaled(150) },
  );
});

test('unsaved idempotent commands have the same results when they are applied again', {
  tags: 'long',
}, () => {
  const random = new Random(testSeed);
  const [eager, lazy] = [new Machine({ onceRecords: 5 }), new MemberMachine({ onceRecords: 5 })];
  for (let n = 0, time = start; n < 300; n += 1) {
    time += random.pick([0, 0, onceRepeatedMs, onceRepeatedMs, 2 * onceKeptMs]);
    const entry = encodeBatch(
      [once({ key: random.pick([...'abcdefgh']), time })],
      n < 150 ? 18 : 19,
    );
    expect(lazy.applyEntry(entry)).toEqual(eager.applyEntry(entry));
    if (random.next() < 0.15) lazy.reopen();
    expect(lazy.hash()).toBe(eager.hash());
  }
  lazy.machine.saveProgress();
  expect(lazy.sql.first('SELECT count(*) FROM kv_once')?.[0]).toBeLessThanOrEqual(5);
});
