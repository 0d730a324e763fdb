// @module-tag long
/** A large command is applied in parts, each in a transaction of its own. */
import { create, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import {
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
} from '../../src/common/gen/rpc_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { addRole, addUser, deleteRole, grantRole } from './auth/support.ts';
import { anyDelete, anyGrant, anyPut, anyRevert, anyRevoke, anyTxn } from './generate.ts';
import { bytes, compact, del, grant, Machine, put, revoke, txn, zero } from './support.ts';

const all = { key: zero, rangeEnd: zero };
const smallPages = { rowsMax: 1, bytesMax: 1 };

/** Returns the state that clients, watches, snapshots and other members can see. */
function seenIn(machine: Machine) {
  const { machine: state } = machine;
  return {
    revision: state.revision,
    applied: state.appliedIndex,
    contents: machine.range(all).kvs,
    leases: state.leasePage(null, 10).map((lease) => [lease, machine.leaseKeys(lease.id)]),
    hash: machine.hash(),
    changes: state.changes({ rev: 0, sub: 0 }, state.revision, 1e6).changes,
  };
}

/** Returns all rows except attachments, some of which may be stale. */
const rowsOf = (machine: Machine) => machine.dump().filter((row) => !/^kv_lease_key/.test(row));

const anyCommand = fc
  .oneof(
    { weight: 4, arbitrary: anyPut.map((value) => ({ case: 'put' as const, value })) },
    { weight: 2, arbitrary: anyDelete.map((value) => ({ case: 'deleteRange' as const, value })) },
    { weight: 4, arbitrary: anyTxn(2).map((value) => ({ case: 'txn' as const, value })) },
    { weight: 2, arbitrary: anyGrant.map((value) => ({ case: 'leaseGrant' as const, value })) },
    { weight: 1, arbitrary: anyRevoke.map((value) => ({ case: 'leaseRevoke' as const, value })) },
    { weight: 2, arbitrary: anyRevert.map((value) => ({ case: 'revert' as const, value })) },
  )
  .map((op) => toBinary(CommandSchema, create(CommandSchema, { op })));

/** The event that happens between two parts. */
const anyEvent = fc.constantFrom('nothing', 'a crash', 'a look', 'compaction');

test('a partly applied command is invisible, and a crash between its parts changes nothing', async () => {
  let parts = 0;
  const steps = fc.array(fc.record({ command: anyCommand, compacts: fc.boolean() }), {
    minLength: 1,
    maxLength: 12,
  });
  const events = fc.array(anyEvent, { minLength: 1, maxLength: 20 });
  await fc.assert(
    fc.property(steps, events, (all, between) => {
      const [whole, sliced] = [new Machine(), new Machine({ pages: smallPages })];
      let crashes = 5;
      for (const { command, compacts } of all) {
        const results = whole.apply(command);
        const index = sliced.machine.appliedIndex + 1;
        const before = seenIn(sliced);
        for (;;) {
          const applied = sliced.machine.applyPart(index, encodeBatch([command]), 1);
          sliced.machine.saveProgress();
          if (applied.ok !== 'unfinished') {
            expect(applied).toMatchObject({ ok: true, results });
            break;
          }
          const event = between[parts++ % between.length];
          if (event === 'a crash' && crashes-- > 0) sliced.reopen();
          if (event === 'compaction') sliced.compactAll(4);
          if (event !== 'nothing') expect(seenIn(sliced)).toEqual(before);
        }
        expect(seenIn(sliced)).toEqual(seenIn(whole));
        if (compacts)
          for (const each of [whole, sliced]) each.apply(compact(whole.machine.revision));
        for (const each of [whole, sliced]) each.compactAll();
        expect(rowsOf(sliced)).toEqual(rowsOf(whole));
      }
    }),
    { numRuns: 200 },
  );
  expect(parts).toBeGreaterThan(100);
});

describe('20,000 keys', () => {
  const total = 20_000;
  const workMax = 5_000;
  const name = (at: number) => `k${1e6 + at}`;
  const tooMuch = { key: bytes('large'), value: new Uint8Array(2_000) };

  /**
   * A part may exceed `workMax` by one page of 1,000 keys, plus ten for each key that is written.
   */
  const partMax = workMax + 11_000;

  /** A deleted key counts as a few rows read, and a part ends with the page that exceeds `workMax`. */
  const partKeysMax = 2_200;

  function filled(lease = 0n, replyBytes = 1_000): Machine {
    const machine = new Machine({ replyBytes });
    if (lease > 0n) machine.apply(grant(lease));
    const keys = Array.from({ length: total }, (_, at) => name(at));
    for (let at = 0; at < total; at += 1_000)
      machine.apply(...keys.slice(at, at + 1_000).map((key) => put({ key: bytes(key), lease })));
    return machine;
  }

  /** Applies the command in parts, and returns the work and the rows written of each part. */
  function partsOf(machine: Machine, command: Uint8Array) {
    const parts: { work: number; rows: number; statements: number }[] = [];
    const index = machine.machine.appliedIndex + 1;
    for (;;) {
      const { rowsWritten, statements } = machine.sql.counters;
      const applied = machine.machine.applyPart(index, encodeBatch([command]), workMax);
      if (!applied.ok) throw new Error('not applied');
      parts.push({
        work: applied.work,
        rows: machine.sql.counters.rowsWritten - rowsWritten,
        statements: machine.sql.counters.statements - statements,
      });
      if (applied.ok !== 'unfinished') return { parts, result: applied.results[0] };
    }
  }

  const largest = (parts: readonly { work: number; rows: number }[]) => ({
    work: Math.max(...parts.map(({ work }) => work)),
    rows: Math.max(...parts.map(({ rows }) => rows)),
  });

  test.each<[string, bigint, Uint8Array, boolean]>([
    ['are deleted', 0n, del(all), true],
    ['are deleted with their leases', 7n, del(all), true],
    [
      'are deleted by a transaction',
      0n,
      txn({ success: [{ request: { case: 'requestDeleteRange', value: all } }] }),
      true,
    ],
    [
      'are deleted and rolled back',
      0n,
      txn({
        success: [
          { request: { case: 'requestDeleteRange', value: all } },
          { request: { case: 'requestPut', value: tooMuch } },
          { request: { case: 'requestRange', value: { key: tooMuch.key } } },
        ],
      }),
      false,
    ],
  ])('%s in parts of bounded work', (_, lease, command, isDone) => {
    const machine = filled(lease);
    const { parts, result } = partsOf(machine, command);
    expect(result?.ok).toBe(isDone);
    expect(machine.range({ ...all, countOnly: true }).count).toBe(isDone ? 0n : BigInt(total));
    expect(parts.length).toBeGreaterThan(total / partKeysMax);
    expect(largest(parts).work).toBeLessThan(partMax);
    // No single part deletes all attachment rows. Compaction deletes the rest.
    expect(largest(parts).rows).toBeLessThan(6_000);
  });

  test('of one lease are deleted with it in parts, without a statement per key', () => {
    const machine = filled(7n);
    const { parts } = partsOf(machine, revoke(7n));
    expect(machine.range({ ...all, countOnly: true }).count).toBe(0n);
    expect(parts.length).toBeGreaterThan(total / partKeysMax);
    expect(largest(parts).work).toBeLessThan(partMax);
    // The last part moves the spilled tombstones into the history and the pages.
    expect(parts.at(-1)?.statements).toBeLessThan(total / 100);
  });

  test.each([
    ['MOD', SortTarget.MOD, 0n],
    ['MOD, the first one alone', SortTarget.MOD, 1n],
    ['VALUE', SortTarget.VALUE, 0n],
  ])('are sorted by a transaction in parts of bounded work: by %s', (_, sortTarget, limit) => {
    const machine = filled(0n, 1e7);
    const range = { ...all, sortTarget, sortOrder: SortOrder.DESCEND, limit };
    const expected = machine.range(range).kvs;
    const ops = [
      { case: 'requestPut' as const, value: { key: bytes('a') } },
      { case: 'requestRange' as const, value: { ...range, key: bytes('k') } },
    ];
    const { parts, result } = partsOf(
      machine,
      txn({ success: ops.map((request) => ({ request })) }),
    );
    const sorted = { response: { case: 'responseRange', value: { kvs: expected } } };
    expect(result).toMatchObject({ response: { value: { responses: [{}, sorted] } } });
    expect(parts.length).toBeGreaterThanOrEqual(total / workMax);
    expect(largest(parts).work).toBeLessThan(partMax);
    // Reading values one by one takes as long as the rest together.
    expect(Math.max(...parts.map(({ statements }) => statements))).toBeLessThan(50);
  });

  test('are deleted in a few statements per thousand keys', () => {
    const machine = filled();
    const { statements } = machine.sql.counters;
    machine.apply(del(all));
    expect(machine.sql.counters.statements - statements).toBeLessThan(total / 100);
  });
});

test('a role is removed from 3,000 users in parts, and the change becomes visible atomically', () => {
  const machine = new Machine();
  const names = Array.from({ length: 3_000 }, (_, at) => `u${at}`);
  machine.apply(addRole('r'), addRole('s'));
  machine.apply(...names.map((name) => addUser(name)));
  machine.apply(...names.flatMap((name) => [grantRole(name, 'r'), grantRole(name, 's')]));
  const { auth } = machine.machine;
  const rolesOf = () => new Set(names.map((name) => `${auth.user(name)?.roles}`));
  const index = machine.machine.appliedIndex + 1;
  let parts = 1;
  for (; ; parts += 1) {
    const applied = machine.machine.applyPart(index, encodeBatch([deleteRole('r')]), 1);
    if (applied.ok !== 'unfinished') break;
    expect([auth.role('r') === null, rolesOf()]).toEqual([false, new Set(['r,s'])]);
  }
  expect(parts).toBeGreaterThan(3);
  expect([auth.role('r'), rolesOf()]).toEqual([null, new Set(['s'])]);
});
