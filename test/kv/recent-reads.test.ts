/** Recently read keys are served from a cache, which is never stale. */
import { create, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect, test, vi } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { resetMemoryBudget } from '../../src/common/memory/budget.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { keptValueBytesMax } from '../../src/kv/state/recent-reads.ts';
import { VersionStore } from '../../src/kv/storage/version-store.ts';
import { scaled } from '../support/settings.ts';
import {
  allKeys,
  anyDelete,
  anyExpiry,
  anyGrant,
  anyPlainPut,
  anyPut,
  anyRevoke,
  anyTxn,
} from './generate.ts';
import { bytes, compact, expire, Machine, set, text, txn } from './support.ts';
import { clearAll, Transfer } from './transfer.ts';

const limits = { replyBytes: 4_096, pages: { rowsMax: 1, bytesMax: 1 } };
const large = { key: bytes('large'), value: new Uint8Array(limits.replyBytes) };

const anyCommand = fc
  .oneof(
    { weight: 6, arbitrary: anyPlainPut.map((value) => ({ case: 'put' as const, value })) },
    { weight: 4, arbitrary: anyPut.map((value) => ({ case: 'put' as const, value })) },
    { weight: 3, arbitrary: anyDelete.map((value) => ({ case: 'deleteRange' as const, value })) },
    { weight: 4, arbitrary: anyTxn(2).map((value) => ({ case: 'txn' as const, value })) },
    { weight: 3, arbitrary: anyGrant.map((value) => ({ case: 'leaseGrant' as const, value })) },
    { weight: 1, arbitrary: anyRevoke.map((value) => ({ case: 'leaseRevoke' as const, value })) },
  )
  .map((op) => toBinary(CommandSchema, create(CommandSchema, { op })));

/** The last operation's response is too large, so the earlier writes are rolled back. */
const anyUndone = anyTxn(1).map((tried) =>
  txn({
    success: [
      { request: { case: 'requestTxn', value: tried } },
      { request: { case: 'requestPut', value: large } },
      { request: { case: 'requestRange', value: { key: large.key } } },
    ],
  }),
);

const anyEntry = fc.oneof(
  { weight: 4, arbitrary: fc.array(anyCommand, { minLength: 1, maxLength: 4 }) },
  { weight: 2, arbitrary: anyCommand.map((command) => [command]) },
  { weight: 1, arbitrary: anyUndone.map((command) => [command]) },
);
const anyEvent = fc.oneof(
  {
    weight: 12,
    arbitrary: anyEntry.map((commands) => ({ case: 'entry' as const, commands })),
  },
  { weight: 2, arbitrary: anyExpiry.map(({ id }) => ({ case: 'expiry' as const, id })) },
  { weight: 1, arbitrary: fc.constant({ case: 'compaction' as const }) },
  {
    weight: 1,
    arbitrary: anyEntry.map((missed) => ({ case: 'snapshot' as const, missed })),
  },
);

const newestIn = ({ machine }: Machine) => machine.newest(allKeys);

/** Applies the entry in parts, and reads every key between them. */
function applyInParts(machine: Machine, commands: readonly Uint8Array[]): void {
  const before = newestIn(machine);
  const index = machine.machine.appliedIndex + 1;
  while (machine.machine.applyPart(index, encodeBatch(commands), 1).ok === 'unfinished')
    expect(newestIn(machine)).toEqual(before);
  machine.machine.saveProgress();
}

test('a member with a read cache returns the same results as one without', {
  tags: ['long', 'scaled'],
}, async () => {
  await fc.assert(
    fc.property(fc.array(anyEvent, { minLength: 1, maxLength: 30 }), (events) => {
      const cached = new Machine(limits);
      const restarted = new Machine(limits);
      const apply = (commands: Uint8Array[]) => {
        applyInParts(cached, commands);
        restarted.apply(...commands);
      };
      for (const event of events) {
        if (event.case === 'entry') apply(event.commands);
        if (event.case === 'expiry')
          apply([expire(event.id, cached.machine.lease(event.id)?.grant ?? 0)]);
        if (event.case === 'compaction') {
          apply([compact(cached.machine.revision)]);
          cached.compactAll();
        }
        if (event.case === 'snapshot') {
          restarted.apply(...event.missed);
          restarted.machine.openSnapshot('s');
          new Transfer(restarted, cached, 's').run(() => newestIn(cached));
          restarted.machine.closeSnapshot();
          clearAll(cached);
        }
        restarted.reopen();
        expect(newestIn(cached)).toEqual(newestIn(restarted));
      }
    }),
    { numRuns: scaled(300) },
  );
});

const readFrom = (machine: Machine, key: string) =>
  text(machine.machine.newest([bytes(key)])[0]?.value ?? bytes('none'));

/** Returns the number of version store lookups that a read of the key needs. */
function costOf(machine: Machine, key: string): number {
  const lookup = vi.spyOn(VersionStore.prototype, 'at');
  readFrom(machine, key);
  const { length } = lookup.mock.calls;
  lookup.mockRestore();
  return length;
}

test('a recently read key needs no lookup until it is written', () => {
  const machine = new Machine();
  machine.apply(set('a', '1'), set('b', '1'));
  expect([costOf(machine, 'a'), costOf(machine, 'a')]).toEqual([1, 0]);
  machine.apply(set('b', '2'));
  expect(costOf(machine, 'a')).toBe(0);
  machine.apply(set('a', '2'), set('a', '3'));
  expect([costOf(machine, 'a'), costOf(machine, 'a')]).toEqual([1, 0]);
  expect(readFrom(machine, 'a')).toBe('3');
  const large = 'x'.repeat(keptValueBytesMax + 1);
  machine.apply(set('a', large));
  expect([costOf(machine, 'a'), readFrom(machine, 'a')]).toEqual([1, large]);
});

test('a large value is read each time', () => {
  const machine = new Machine();
  const largest = 'x'.repeat(keptValueBytesMax);
  machine.apply(set('a', largest), set('b', `${largest}x`));
  expect([costOf(machine, 'a'), costOf(machine, 'a')]).toEqual([1, 0]);
  expect([costOf(machine, 'b'), costOf(machine, 'b')]).toEqual([1, 1]);
});

test('a busy member takes the cache memory of an idle one', { tags: 'long' }, () => {
  resetMemoryBudget(32 * 1024 * 1024);
  const [idle, busy] = [new Machine(), new Machine()];
  const value = 'x'.repeat(keptValueBytesMax);
  const readMuch = (round: number) => {
    const names = Array.from({ length: 800 }, (_, n) => `${round}/${n}`);
    busy.apply(...names.map((name) => set(name, value)));
    for (const name of names) readFrom(busy, name);
  };
  idle.apply(set('a', '1'));
  readFrom(idle, 'a');
  readMuch(1);
  expect(costOf(idle, 'a')).toBe(0);
  idle.apply(set('a', '2'));
  expect(readFrom(idle, 'a')).toBe('2');
  for (const round of [2, 3, 4, 5, 6, 7, 8]) readMuch(round);
  expect(costOf(idle, 'a')).toBe(1);
});
