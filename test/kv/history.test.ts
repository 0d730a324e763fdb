/** The change log: the time and author of each change, in pages from either end of the history. */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, it, test } from 'vitest';
import { type KeyChanges, ReadChangesSchema } from '../../src/common/gen/history_pb.js';
import { type BatchOrigin, encodeBatch } from '../../src/kv/common/batch.ts';
import { beginning } from '../../src/kv/common/position.ts';
import { currentRulesVersion, historyRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { watchBounds } from '../../src/kv/reads/events.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { as, enabled, wrapped } from './auth/support.ts';
import {
  bytes,
  compact,
  del,
  expire,
  grant,
  Machine,
  put,
  set,
  text,
  txn,
  zero,
} from './support.ts';
import { byToken, createToken, WRITE } from './tenant/support.ts';
import { clearAll, Transfer } from './transfer.ts';

type ChangesQuery = Omit<MessageInitShape<typeof ReadChangesSchema>, '$typeName'>;

const atTime = (timeMs: number) => ({ moment: { case: 'timeMs', value: BigInt(timeMs) } }) as const;
const atRevision = (revision: number) =>
  ({ moment: { case: 'revision', value: BigInt(revision) } }) as const;

/** Applies one entry that the leader proposed at `timeMs`. */
function applyAt(
  machine: Machine,
  timeMs: number,
  commands: readonly Uint8Array[],
  isByOperator: BatchOrigin['isByOperator'] = () => false,
): void {
  const origin = { timeMs, isByOperator };
  for (const result of machine.applyEntry(encodeBatch(commands, currentRulesVersion, origin)))
    expect(result).toMatchObject({ ok: true });
}

function read(machine: Machine, query: ChangesQuery): KeyChanges {
  const whole = { key: zero, rangeEnd: zero };
  const request = create(ReadChangesSchema, { ...whole, ...query });
  const outcome = drain(machine.machine.readChanges(request));
  if (!outcome.ok) throw new Error(outcome.error);
  return outcome.response;
}

/** `revision key=value time who` of each change, over all pages. */
function all(machine: Machine, query: ChangesQuery = {}): string[] {
  const found: string[] = [];
  const first = read(machine, query);
  const pinned = { from: atRevision(Number(first.from)), to: atRevision(Number(first.to)) };
  let page = first;
  for (;;) {
    for (const { kv, timeMs, who } of page.changes) {
      const value = kv?.version === 0n ? '' : `=${text(kv?.value ?? zero)}`;
      found.push(`${kv?.modRevision} ${text(kv?.key ?? zero)}${value} ${timeMs} ${who}`.trimEnd());
    }
    if (!page.next) return found;
    page = read(machine, { ...query, ...pinned, after: page.next });
  }
}

const revisionAtTime = (machine: Machine, timeMs: number) => {
  const outcome = machine.machine.revisionAt(timeMs);
  return outcome.ok ? outcome.response : outcome.error;
};

/** Returns a store written by code that records no times. */
function oldMachine(): Machine {
  const machine = new Machine();
  for (const value of ['1', '2'])
    machine.applyEntry(encodeBatch([set('old', value)], historyRulesVersion - 1));
  return machine.rewriteAsRows(5);
}

describe('a change has', () => {
  it('the time of its entry, which never decreases', () => {
    const machine = new Machine();
    applyAt(machine, 1_000, [set('a', '1'), set('b', '1')]);
    applyAt(machine, 400, [set('a', '2')]);
    machine.reopen();
    applyAt(machine, 900, [del({ key: bytes('a'), rangeEnd: bytes('c') })]);
    applyAt(machine, 1_001, [put({ key: bytes('a'), value: bytes('3'), prevKv: true })]);
    expect(all(machine)).toEqual([
      '2 a=1 1000',
      '3 b=1 1000',
      '4 a=2 1000',
      '5 a 1000',
      '5 b 1000',
      '6 a=3 1001',
    ]);
  });

  it('an author: a user, a token, the operator, or an expired lease', () => {
    const machine = new Machine();
    applyAt(machine, 1, [createToken(1, WRITE), set('a'), set('b'), set('c')], (at) => at === 2);
    applyAt(machine, 2, [byToken(1, set('a')), grant(7n)]);
    const granted = machine.machine.appliedIndex;
    applyAt(machine, 3, [put({ key: bytes('a'), lease: 7n })]);
    applyAt(machine, 4, [expire(7n, granted)]);
    enabled(machine, 'ann');
    applyAt(machine, 5, [
      as(machine, 'root', set('a')),
      wrapped({ operator: true }, set('a')),
      wrapped({ user: 'root' }, txn({})),
    ]);
    expect(all(machine)).toEqual([
      '2 a= 1',
      '3 b= 1 operator',
      '4 c= 1',
      '5 a= 2 token:token 1',
      '6 a= 3',
      '7 a 4 lease',
      '8 a= 5 user:root',
      '9 a= 5 operator',
    ]);
  });

  it('no time or author under older rules, and an old store accepts new entries', () => {
    const machine = oldMachine();
    expect(all(machine)).toEqual(['2 old=1 0', '3 old=2 0']);
    const before = machine.hash();
    machine.reopen();
    expect(machine.hash()).toBe(before);
    applyAt(machine, 1_000, [set('new')]);
    machine.reopen();
    applyAt(machine, 2_000, [set('new')]);
    expect(all(machine)).toEqual(['2 old=1 0', '3 old=2 0', '4 new= 1000', '5 new= 2000']);
  });

  it("the same time and author after a snapshot, whatever the receiver's schema", () => {
    const from = oldMachine();
    applyAt(from, 1_000, [set('a', '1'), set('b', '2')], (at) => at === 1);
    for (const to of [new Machine(), oldMachine()]) {
      from.machine.openSnapshot('s');
      new Transfer(from, to, 's', 64).run();
      from.machine.closeSnapshot();
      expect(all(to)).toEqual(all(from));
      expect(to.hash()).toBe(from.hash());
      clearAll(to);
      // The snapshot also carried the newest time.
      applyAt(to, 1, [set('c')]);
      expect(all(to).at(-1)).toBe('6 c= 1000');
    }
  });
});

describe('the revision of a time', () => {
  const machine = new Machine();
  for (const [at, timeMs] of [100, 200, 200, 300].entries())
    applyAt(machine, timeMs, [set(`${at}`)]);
  applyAt(machine, 500, [grant(1n)]);

  it.each([
    [99, 1],
    [100, 2],
    [199, 2],
    [200, 4],
    [299, 4],
    [300, 5],
    [499, 5],
    [9_999, 5],
  ])('%i ms: %i', (timeMs, revision) => expect(revisionAtTime(machine, timeMs)).toBe(revision));

  it('is an error for revisions written under older rules, or compacted ones', () => {
    const old = oldMachine();
    expect(revisionAtTime(old, 5)).toBe('TimeUnknown');
    applyAt(old, 100, [set('a')]);
    expect([revisionAtTime(old, 99), revisionAtTime(old, 100)]).toEqual(['TimeUnknown', 4]);
    applyAt(old, 200, [set('a')]);
    applyAt(old, 300, [set('a'), compact(5)]);
    for (const isPurged of [false, true]) {
      if (isPurged) old.compactAll();
      expect([199, 200, 299, 300].map((timeMs) => revisionAtTime(old, timeMs))).toEqual([
        ...(['Compacted', 5, 5, 6] as const),
      ]);
    }
  });
});

describe('a list of changes', () => {
  it('is bounded by revisions or times, and includes changes whose time is unknown', () => {
    const machine = oldMachine();
    for (const timeMs of [100, 200, 300]) applyAt(machine, timeMs, [set('k')]);
    const found = (from: object | null, to: object | null) =>
      all(machine, { ...(from && { from }), ...(to && { to }) }).map((line) => Number(line[0]));
    expect(found(atRevision(3), atRevision(4))).toEqual([3, 4]);
    expect(found(atTime(101), atTime(300))).toEqual([5, 6]);
    expect(found(atTime(200), atTime(299))).toEqual([5]);
    expect(found(atTime(301), null)).toEqual([]);
    // The first two changes have no time.
    expect(found(atTime(100), null)).toEqual([2, 3, 4, 5, 6]);
    expect(found(null, atTime(99))).toEqual([2, 3]);
    expect(found(atRevision(7), null)).toEqual([]);
    expect(() => found(atRevision(8), null)).toThrow('FutureRev');
    expect(() => found(null, atRevision(7))).toThrow('FutureRev');
  });

  it('reports that part of it is compacted, even during paging', () => {
    const machine = new Machine();
    for (let n = 2; n <= 9; n += 1) machine.apply(set(n % 2 === 0 ? 'a' : 'b', `${n}`));
    const first = read(machine, { limit: 2 });
    expect(first.compactRevision).toBe(0n);
    machine.apply(compact(6));
    for (const isPurged of [false, true]) {
      if (isPurged) machine.compactAll();
      const { next } = first;
      if (!next) throw new Error('there is more');
      expect(read(machine, { after: next })).toMatchObject({ compactRevision: 6n });
      expect(all(machine)).toEqual(['6 a=6 0', '7 b=7 0', '8 a=8 0', '9 b=9 0']);
      expect(all(machine, { key: bytes('a'), rangeEnd: bytes('') })).toEqual([
        '6 a=6 0',
        '8 a=8 0',
      ]);
      expect(read(machine, { from: atRevision(6) }).compactRevision).toBe(0n);
      expect(read(machine, { from: atRevision(5) }).compactRevision).toBe(6n);
    }
  });

  it('does bounded work per page, however few changes match', { tags: 'long' }, () => {
    const machine = new Machine();
    machine.apply(set('a/first'));
    const many = Array.from({ length: 500 }, (_, n) => set(`b/${n}`));
    for (let round = 0; round < 50; round += 1) machine.apply(...many);
    for (let n = 0; n < 2_001; n += 1) machine.apply(set('a/last'));
    const range = { key: bytes('a/'), rangeEnd: bytes('a0') };
    const query = { ...range, descending: true, keysOnly: true };
    const lines = all(machine, { ...query, limit: 1_000 });
    expect(lines).toHaveLength(2_002);
    expect(lines.at(-1)).toBe('2 a/first= 0');
    const before = read(machine, { ...query, to: atRevision(25_000) });
    expect(before.changes).toEqual([]);
    expect(before.next).toBeDefined();
    // A narrow interval has only a few matching changes.
    const few = read(machine, { key: bytes('b/7'), rangeEnd: bytes('b/8'), limit: 3 });
    expect(few.changes.map(({ kv }) => text(kv?.key ?? zero))).toEqual(['b/7', 'b/70', 'b/71']);
  });

  test('has each change once, in both orders and with any page size', {
    tags: 'long',
  }, async () => {
    const key = fc.constantFrom('a', 'ab', 'b', 'c');
    const command = fc.oneof(
      key.map((name) => set(name, name)),
      key.map((name) => del({ key: bytes(name) })),
      key.map((name) => del({ key: bytes(name), rangeEnd: zero })),
      fc.array(key, { maxLength: 4 }).map((names) => {
        const request = (name: string) =>
          ({ case: 'requestPut', value: { key: bytes(name) } }) as const;
        return txn({ success: [...new Set(names)].map((name) => ({ request: request(name) })) });
      }),
    );
    const range = fc.constantFrom(['a', ''], ['a', 'b'], ['ab', '\0'], ['\0', '\0'], ['b', 'a']);
    await fc.assert(
      fc.property(
        fc.array(command, { maxLength: 25 }),
        range,
        fc.integer({ min: 1, max: 5 }),
        (commands, [start = '', end = ''], limit) => {
          const machine = new Machine();
          for (const encoded of commands) machine.apply(encoded);
          const query = { key: bytes(start), rangeEnd: bytes(end) };
          const { revision } = machine.machine;
          const bounds = watchBounds(query.key, query.rangeEnd);
          const watched = machine.machine.changes(beginning, revision, 1e6, bounds).changes;
          const expected = watched.map(({ rev, key: name, value }) =>
            `${rev} ${text(name)}${value ? `=${text(value)}` : ''} 0`.trimEnd(),
          );
          expect(all(machine, { ...query, limit })).toEqual(expected);
          expect(all(machine, { ...query, limit, descending: true })).toEqual(expected.reverse());
        },
      ),
    );
  });
});

test("a full page does not scan other keys' large values for one more change", () => {
  const machine = new Machine();
  machine.apply(set('feed/1'), set('feed/2'));
  for (let n = 0; n < 10; n++) machine.apply(set('large', 'x'.repeat(100_000)));
  machine.apply(set('feed/3'));
  const feed = { key: bytes('feed/'), rangeEnd: bytes('feed0'), limit: 2 };
  const page = read(machine, feed);
  expect(page.changes).toHaveLength(2);
  // Revision 4 has the first large value.
  expect(page.next?.revision).toBe(4n);
  expect(all(machine, feed)).toHaveLength(3);
  expect(read(machine, { ...feed, limit: 3 }).next).toBeUndefined();
});
