/**
 * Packed rows return the same results as one row per version, at any revision and across restarts.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { resetMemoryBudget } from '../../src/common/memory/budget.ts';
import { boundsOf } from '../../src/kv/common/bounds.ts';
import { beginning } from '../../src/kv/common/position.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import { numberFromEnvironment, scaled } from '../support/settings.ts';
import { Model } from './model.ts';
import { anyStepWithRestarts, expectEqualHistory, runStep } from './steps.ts';
import { bytes, del, Machine, MemberMachine, set, txn, zero } from './support.ts';

/** Pages and rows of a few versions, which are written after a few changes. */
const anySize = fc.record({
  pageBytesMax: fc.constantFrom(40, 200, 16_000),
  valueBytesMax: fc.constantFrom(-1, 1, 512),
  pagesWithValues: fc.constantFrom(0, 2, 1_000),
  olderMax: fc.constantFrom(0, 1, 2, 1_000),
  historyRowBytesMax: fc.constantFrom(40, 200, 8_000),
  countedBytesMax: fc.constantFrom(0, 100, 10_000),
  unsavedMax: fc.constantFrom(1, 3, 1_000),
  unsavedBytesMax: fc.constant(10_000),
  unlistedMax: fc.constantFrom(1, 3),
  freshVersionsMax: fc.constantFrom(1, 5, 1_000),
  freshBytesMax: fc.constant(10_000),
});

test('every result from packed rows matches a naive model', {
  tags: ['long', 'scaled'],
}, async () => {
  await fc.assert(
    fc.property(
      fc.array(anyStepWithRestarts, { minLength: 1, maxLength: 40 }),
      fc.constantFrom(1, 2, 3, 1000),
      anySize,
      (steps, rowsMax, packed) => {
        const pages = { rowsMax, bytesMax: 64 };
        const machine = new MemberMachine({ pages, packed });
        const model = new Model();
        for (const step of steps) {
          const [real, expected] = runStep(step, machine, model);
          expect(real).toBe(expected);
        }
        expectEqualHistory(machine, model);
        const plain = new Machine({ pages }).rewriteAsRows();
        for (const entry of machine.entries) plain.applyEntry(entry);
        expect(machine.hash()).toBe(plain.hash());
        expect(hashOfHistory(machine)).toEqual(hashOfHistory(plain));
        machine.compactAll(3);
        expectEqualHistory(machine, model);
        expect(machine.hash()).toBe(plain.hash());
        machine.reopen();
        expect(machine.hash()).toBe(plain.hash());
      },
    ),
    { numRuns: numberFromEnvironment('KV_MODEL_RUNS', scaled(300)) },
  );
});

test('a store with a row per version serves any sequence of operations while it is converted', {
  tags: ['long', 'scaled'],
}, async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(anyStepWithRestarts, fc.constantFrom(0, 0, 0, 1, 2)), {
        minLength: 1,
        maxLength: 40,
      }),
      fc.constantFrom(1, 2, 3, 1000),
      anySize,
      fc.nat({ max: 40 }),
      (steps, rowsMax, packed, firstStep) => {
        const pages = { rowsMax, bytesMax: 64 };
        const machine = new MemberMachine({ pages, packed }).rewriteAsRows(rowsMax === 2 ? 5 : 6);
        const model = new Model();
        for (const [number, [step, packSteps]] of steps.entries()) {
          const [real, expected] = runStep(step, machine, model);
          expect(real).toBe(expected);
          for (let at = 0; at < packSteps && number >= firstStep % steps.length; at += 1)
            machine.convertStep();
        }
        expectEqualHistory(machine, model);
        const plain = new Machine({ pages }).rewriteAsRows();
        for (const entry of machine.entries) plain.applyEntry(entry);
        expect(machine.hash()).toBe(plain.hash());
        while (machine.convertStep());
        expect(machine.machine.conversionStatus).toBeNull();
        machine.compactAll(3);
        machine.reopen();
        expectEqualHistory(machine, model);
        expect(machine.hash()).toBe(plain.hash());
        expect(hashOfHistory(machine)).toEqual(hashOfHistory(plain));
      },
    ),
    { numRuns: numberFromEnvironment('KV_MODEL_RUNS', scaled(300)) },
  );
});

test('a count at an old revision does not read the large values of later keys', {
  tags: 'long',
}, () => {
  const packed = { ...defaultPackedLimits, countedBytesMax: 10_000 };
  const machine = new MemberMachine({ packed });
  for (let key = 0; key < 2_000; key += 1) machine.apply(set(`old/${key}`));
  const revision = BigInt(machine.machine.revision);
  for (let key = 0; key < 50; key += 1) machine.apply(set(`old/1500/${key}`, 'x'.repeat(100_000)));
  let bytesRead = 0;
  const { iterate } = machine.sql;
  machine.sql.iterate = function* (...query) {
    for (const row of iterate.apply(machine.sql, query)) {
      for (const value of row) bytesRead += value instanceof Uint8Array ? value.length : 0;
      yield row;
    }
  };
  expect(machine.range({ key: zero, rangeEnd: zero, countOnly: true, revision }).count).toBe(
    2_000n,
  );
  expect(bytesRead).toBeLessThan(200_000);
});

test('a watch of one key resumes within a revision that wrote several keys', () => {
  const machine = new MemberMachine({ packed: { ...defaultPackedLimits, freshVersionsMax: 3 } });
  const success = ['a', 'k'].map((key) => ({
    request: { case: 'requestPut' as const, value: { key: bytes(key) } },
  }));
  machine.apply(txn({ success }));
  const { revision } = machine.machine;
  machine.apply(set('k', '2'));
  const bounds = boundsOf(bytes('k'), bytes(''));
  const after = { rev: revision, sub: 0 };
  const { changes } = machine.machine.changes(after, revision + 1, 1e6, bounds);
  expect(changes.map(({ rev }) => rev)).toEqual([revision, revision + 1]);
});

test('a list of keys that were deleted since reads each row of the history once', () => {
  const machine = new MemberMachine();
  const all = { key: zero, rangeEnd: zero };
  for (let key = 1_000; key < 2_000; key += 1) machine.apply(set(`key/${key}`, 'value'));
  const revision = BigInt(machine.machine.revision);
  machine.apply(del(all));
  machine.machine.saveProgress();
  const { statements } = machine.sql.counters;
  expect(machine.range({ ...all, revision }).kvs).toHaveLength(1_000);
  expect(machine.sql.counters.statements - statements).toBeLessThan(100);
});

/**
 * Returns a restarted member that was idle. Its pages have 4,096 keys and lack 1,000 later changes.
 */
function wokenWithBacklog(...last: Uint8Array[]) {
  const machine = new MemberMachine({
    packed: { ...defaultPackedLimits, pageBytesMax: 1_000, freshVersionsMax: 4_096 },
  });
  for (let key = 0; key < 4_096; key += 1) machine.apply(set(`key/${key}`, 'first'));
  for (let key = 0; key < 1_000; key += 1) machine.apply(set(`key/${key}`, 'x'.repeat(1_000)));
  for (const command of last) machine.apply(command);
  machine.machine.saveForIdle();
  const { rowsRead } = machine.sql.counters;
  machine.reopen();
  return { machine, rowsRead: () => machine.sql.counters.rowsRead - rowsRead };
}

test('a restarted member serves single keys without reading the whole backlog', {
  tags: 'long',
}, () => {
  const { machine, rowsRead } = wokenWithBacklog(del({ key: bytes('key/8') }));
  const versionOf = (key: string, revision = 0n) =>
    machine.range({ key: bytes(key), revision }).kvs[0]?.version;
  machine.apply(set('key/9'));
  expect(['key/7', 'key/8', 'key/9', 'key/2000'].map((key) => versionOf(key))).toEqual([
    ...[2n, undefined, 3n, 1n],
  ]);
  expect([versionOf('key/8', 4_105n), versionOf('key/8', 4_106n)]).toEqual([1n, 2n]);
  expect(rowsRead()).toBeLessThan(30);
  expect(machine.range({ key: zero, rangeEnd: zero, countOnly: true }).count).toBe(4_095n);
  expect(rowsRead()).toBeGreaterThan(100);
});

test('keys with the same hash are distinguished in the backlog list', { tags: 'long' }, () => {
  const { machine } = wokenWithBacklog(set('costarring', 'one'), set('liquid', 'other'));
  const key = bytes('costarring');
  expect(machine.range({ key }).kvs[0]?.value).toEqual(bytes('one'));
  const { revision } = machine.machine;
  const { changes } = machine.machine.changes(beginning, revision, 1e6, boundsOf(key, bytes('')));
  expect(changes.map(({ value }) => value)).toEqual([bytes('one')]);
});

test('a long backlog is written to the pages, even if it grew across restarts', {
  tags: 'long',
}, () => {
  const machine = new MemberMachine({ packed: { ...defaultPackedLimits, freshVersionsMax: 300 } });
  for (let key = 0; key < 300; key += 1) {
    expect(machine.sql.first('SELECT count(*) FROM kv_page')).toEqual([0]);
    machine.apply(set(`key/${key}`));
    machine.machine.saveForIdle();
    machine.reopen();
  }
  expect(machine.sql.first('SELECT sum(live) FROM kv_page')).toEqual([300]);
});

test('pages that no longer hold values are merged', () => {
  const limits = { ...defaultPackedLimits, pagesWithValues: 10, freshVersionsMax: 1_000 };
  const machine = new MemberMachine({ packed: limits });
  const pagesAfterRound = (letter: string) => {
    for (let key = 1_000; key < 2_000; key += 1) machine.apply(set(`${key}`, letter.repeat(400)));
    return machine.sql.first('SELECT count(*) FROM kv_page')?.[0];
  };
  expect(pagesAfterRound('a')).toBeGreaterThan(30);
  expect(pagesAfterRound('b')).toBeLessThan(8);
  expect(machine.range({ key: bytes('1500') }).kvs[0]?.value).toEqual(bytes('b'.repeat(400)));
  machine.reopen();
  expect(machine.contents()).toHaveLength(1_000);
});

function hashOfHistory({ machine }: Machine) {
  const hashed = drain(machine.historyHash(machine.revision));
  return hashed.ok ? hashed.response.digest : hashed.error;
}

test('a member keeps less in memory when other members in its isolate are busy', {
  tags: 'long',
}, () => {
  const budget = resetMemoryBudget(32 * 1024 * 1024);
  const [quiet, small] = [new MemberMachine(), new MemberMachine()];
  const busy = Array.from({ length: 30 }, () => new MemberMachine());
  const value = 'x'.repeat(100_000);
  const keys = [...'abcde'];
  for (const key of keys) quiet.apply(set(key, value));
  small.apply(set('a', value));
  expect(quiet.machine.isSavingDue).toBe(false);
  for (const machine of busy) for (const key of keys) machine.apply(set(key, value));
  expect(budget.memtables.bytes).toBeLessThan(1.5 * budget.memtableBytesMax);
  expect([quiet.machine.isSavingDue, small.machine.isSavingDue]).toEqual([true, false]);
  const before = budget.memtables.bytes;
  quiet.machine.saveForIdle();
  expect(budget.memtables.bytes).toBeLessThan(before - keys.length * value.length);
  expect(quiet.contents()).toEqual(keys.map((key) => `${key}=${value}`));
  // The busy members must not be collected before this point.
  expect(busy.length).toBe(30);
});

test('one change may have more keys than the pages take at once', { tags: 'long' }, () => {
  const machines = [new MemberMachine(), new Machine().rewriteAsRows()];
  for (const machine of machines) {
    for (let from = 0; from < 10_000; from += 100)
      machine.apply(...Array.from({ length: 100 }, (_, at) => set(`k${from + at}`, `${at}`)));
    machine.apply(del({ key: bytes('k1'), rangeEnd: bytes('k99') }));
    machine.apply(set('k5', 'again'));
    machine.reopen();
  }
  const [packed, usual] = machines.map((machine) => [machine.contents(), machine.hash()]);
  expect(packed).toEqual(usual);
  expect(packed?.[0]).toContain('k5=again');
});
