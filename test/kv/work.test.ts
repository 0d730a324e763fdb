/**
 * The work of applying a write, including its values: it is estimated before the write is logged,
 * and values are read only when needed.
 */
import { create } from '@bufbuild/protobuf';
import { describe, expect, test } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import {
  Compare_CompareResult as Result,
  RangeRequest_SortTarget as SortTarget,
  Compare_CompareTarget as Target,
  TxnRequestSchema,
} from '../../src/common/gen/rpc_pb.js';
import { maxVersionsPerEntry } from '../../src/common/protocol/limits.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { sizeLimitRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { bytes, Machine, put, set, txn, zero } from './support.ts';

type Init = Parameters<typeof txn>[0];

const all = { key: zero, rangeEnd: zero };
const MiB = 1024 * 1024;
const range = (value: object) => ({ request: { case: 'requestRange' as const, value } });
const keep = (key: string) => ({
  request: { case: 'requestPut' as const, value: { key: bytes(key), ignoreValue: true } },
});
const drop = (value: object) => ({ request: { case: 'requestDeleteRange' as const, value } });
const differs = (interval: object) => ({
  ...interval,
  target: Target.VALUE,
  result: Result.NOT_EQUAL,
});

/** Returns a machine with ten keys, k0 to k9, of 1 MiB each. */
function withLargeValues(): Machine {
  const machine = new Machine();
  for (let n = 0; n < 10; n += 1) machine.apply(set(`k${n}`, 'x'.repeat(MiB)));
  return machine;
}

function versionsOf({ machine }: Machine, init: Init): number {
  const value = create(TxnRequestSchema, init);
  const command = create(CommandSchema, { op: { case: 'txn', value } });
  return drain(machine.estimateVersionsRead(command, maxVersionsPerEntry));
}

const k0 = { key: bytes('k0') };
const k0Range = { key: bytes('k0'), rangeEnd: bytes('k1') };

describe('values that a write reads count by their size', () => {
  const machine = withLargeValues();
  test.each<[string, Init, number]>([
    ['compares of all', { compare: Array(20).fill(differs(all)) }, 20 * 10_250],
    ['compares of one key', { compare: Array(100).fill(differs(k0)) }, 100 * 1_025],
    [
      'deletes with prev_kv',
      { success: Array(50).fill(drop({ ...k0, prevKv: true })) },
      50 * 1_025,
    ],
    ['ranges', { success: Array(100).fill(range(k0Range)) }, 100 * 1_025],
    ['ranges of one key', { failure: Array(100).fill(range(k0)) }, 100 * 1_025],
    ['a sorted range', { success: [range({ ...all, sortTarget: SortTarget.VALUE })] }, 81_105],
    ['values that are kept', { success: [keep('k0'), keep('k1')] }, 2 * 10_241],
    ['compares of versions', { compare: Array(100).fill(all) }, 100 * 10],
    ['ranges without values', { success: Array(9).fill(range({ ...all, keysOnly: true })) }, 90],
    ['deletes', { success: Array(9).fill(drop(all)) }, 90],
  ])('%s', (_, init, versions) => {
    expect(versionsOf(machine, init)).toBeGreaterThan(versions * 0.99);
    expect(versionsOf(machine, init)).toBeLessThan(versions * 1.01);
  });

  test('and a write that is too large for one turn exceeds the entry limit', () => {
    const compare = Array(128).fill(differs(all));
    expect(versionsOf(machine, { compare })).toBeGreaterThan(maxVersionsPerEntry);
  });
});

test('an ordinary compare-and-swap of a small key costs almost nothing', { tags: 'long' }, () => {
  const machine = withLargeValues();
  machine.apply(set('small', 'x'));
  const versionsFor = (key: string) => {
    const one = { key: bytes(key) };
    const compare = [{ ...one, target: Target.MOD }];
    return versionsOf(machine, { compare, success: [drop(one)], failure: [range(one)] });
  };
  const rowsBefore = machine.sql.counters.rowsRead;
  expect(versionsFor('small')).toBeLessThan(2);
  expect(machine.sql.counters.rowsRead - rowsBefore).toBeLessThan(3);
  expect(versionsFor('k0')).toBeGreaterThan(1_000);
});

test('a value is read only when it is needed, and counts as work of its entry', {
  tags: 'long',
}, () => {
  const machine = withLargeValues();
  const workOf = (init: Init): number => {
    const applied = machine.machine.apply(
      machine.machine.appliedIndex + 1,
      encodeBatch([txn(init)]),
    );
    return applied.ok ? applied.work : -1;
  };
  expect(workOf({ compare: Array(50).fill(k0) })).toBeLessThan(100);
  expect(workOf({ compare: Array(50).fill(differs(k0)) })).toBeGreaterThan(50 * 1_024);
  expect(workOf({ success: [keep('k0')] })).toBeGreaterThan(10 * 1_024);
});

test.each<[string, Init]>([
  ['compares of one key', { compare: Array(3).fill(differs(k0)) }],
  ['a compare of all', { compare: [differs(all)] }],
  ['a sorted range', { success: [range({ ...all, sortTarget: SortTarget.VALUE, limit: 1n })] }],
  ['what follows a limit', { success: Array(3).fill(range({ ...all, limit: 1n })) }],
])('values that grew after the estimate still hit the visit limit: %s', (_, init) => {
  const machine = new Machine({ visits: 2_000 });
  for (let n = 0; n < 3; n += 1) machine.apply(set(`k${n}`, 'x'.repeat(MiB)));
  const resultUnder = (rules: number) => machine.applyEntry(encodeBatch([txn(init)], rules))[0];
  expect(resultUnder(sizeLimitRulesVersion - 1)).toMatchObject({ ok: true });
  expect(resultUnder(sizeLimitRulesVersion)).toEqual({ ok: false, error: 'TooManyVisits' });
});

test("a put does not read a previous value that exceeds the entry's response budget", {
  tags: 'long',
}, () => {
  const machine = withLargeValues();
  const again = put({ key: bytes('k0'), value: bytes('x'.repeat(MiB)), prevKv: true });
  const applied = machine.machine.apply(
    machine.machine.appliedIndex + 1,
    encodeBatch(Array(100).fill(again)),
  );
  if (!applied.ok) throw new Error('not applied');
  expect(applied.results.filter((one) => one.ok).length).toBe(31);
  expect(applied.work).toBeLessThan(34 * 1_024);
});

test('a read-only transaction yields between its compares', { tags: 'long' }, () => {
  const { machine } = withLargeValues();
  const pagesOf = (init: Init): number =>
    [...machine.readTxn(create(TxnRequestSchema, init))].length;
  expect(pagesOf({ compare: Array(100).fill(differs(k0)) })).toBeGreaterThan(90);
  expect(pagesOf({ compare: Array(100).fill(k0) })).toBe(0);
  // Ten keys each, in 100 intervals: an interval is counted once.
  const counts = Array.from({ length: 100 }, (_, n) =>
    range({ key: zero, rangeEnd: bytes(`l${n}`), countOnly: true }),
  );
  expect(pagesOf({ success: counts })).toBeGreaterThan(2);
});
