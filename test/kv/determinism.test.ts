/** Members that apply the same entries hold the same rows, whatever else happens to each of them. */
import { create, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { CompactionRequestSchema, DeleteRangeRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { decodeBatch, encodeBatch } from '../../src/kv/common/batch.ts';
import { currentRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { NodeSql } from '../support/node-sql.ts';
import { scaled } from '../support/settings.ts';
import { storedVersions } from '../support/stored-versions.ts';
import { anyDelete, anyPut, anyTxn } from './generate.ts';
import { bytes, Machine, set } from './support.ts';

const anyCommand = fc
  .oneof(
    { weight: 4, arbitrary: anyPut.map((value) => ({ case: 'put' as const, value })) },
    { weight: 2, arbitrary: anyDelete.map((value) => ({ case: 'deleteRange' as const, value })) },
    { weight: 3, arbitrary: anyTxn(2).map((value) => ({ case: 'txn' as const, value })) },
    {
      weight: 1,
      arbitrary: fc.bigInt({ min: -1n, max: 30n }).map((revision) => ({
        case: 'compact' as const,
        value: create(CompactionRequestSchema, { revision }),
      })),
    },
  )
  .map((op) => toBinary(CommandSchema, create(CommandSchema, { op })));

const anyEntry = fc.oneof(
  { weight: 6, arbitrary: fc.array(anyCommand, { maxLength: 5 }).map(encodeBatch) },
  { weight: 1, arbitrary: fc.constant(new Uint8Array(0)) },
);

/** The event that follows an entry on a member. */
const anyEvent = fc.constantFrom(
  ...['turn ends', 'same turn', 'turn fails', 'reopened', 'purges'],
  // With 'late', saving the progress may be deferred.
  ...['late', 'late, reopened'],
);

interface Member {
  readonly sql: NodeSql;
  machine: StateMachine;
}

function member(): Member {
  const sql = new NodeSql();
  StateMachine.create(sql);
  return { sql, machine: StateMachine.open(sql) };
}

/** Applies the entries in turns that end as `events` specifies. A failed turn is repeated. */
function applyWithEvents(
  at: Member,
  entries: readonly Uint8Array[],
  events: readonly string[],
): void {
  const { sql } = at;
  const repeated = new Set<number>();
  let next = 0;
  let turnBegan = 0;
  sql.database.exec('BEGIN');
  while (next < entries.length) {
    const data = entries[next] as Uint8Array;
    at.machine.apply(next + 1, data);
    const event = events[next % events.length];
    next += 1;
    if (event === 'same turn') continue;
    const isFirst = !repeated.has(next);
    repeated.add(next);
    if (event === 'turn fails' && isFirst) {
      sql.database.exec('ROLLBACK');
      next = turnBegan;
    } else {
      if (event === 'purges') at.machine.compactStep(5);
      if (event?.startsWith('late')) at.machine.saveProgressIfRequired();
      else at.machine.saveProgress();
      sql.database.exec('COMMIT');
      turnBegan = next;
    }
    if (event !== 'turn ends' && event !== 'late') at.machine = StateMachine.open(sql);
    // Entries that were not saved are applied again.
    for (let index = at.machine.appliedIndex; index < next; index += 1)
      at.machine.apply(index + 1, entries[index] as Uint8Array);
    sql.database.exec('BEGIN');
  }
  at.machine.saveProgress();
  sql.database.exec('COMMIT');
}

function dump({ sql }: Member): unknown {
  // A link to a compacted tombstone exists only if the member has compacted late.
  const versions = storedVersions(sql).map(({ before, ...version }) => version);
  return [versions, sql.all('SELECT * FROM kv_meta')];
}

test('the same entries produce the same rows, whatever the turn boundaries and restarts', {
  tags: ['long', 'scaled'],
}, async () => {
  await fc.assert(
    fc.property(
      fc.array(anyEntry, { minLength: 1, maxLength: 20 }),
      fc.array(anyEvent, { minLength: 1, maxLength: 20 }),
      (entries, events) => {
        const [stable, unstable] = [member(), member()];
        applyWithEvents(stable, entries, ['turn ends']);
        applyWithEvents(unstable, entries, events);
        // Each member compacts on its own schedule, but their rows are identical once both have
        // finished.
        for (const each of [stable, unstable]) {
          while (each.machine.compactionPending()) each.machine.compactStep(7);
          each.machine.saveProgress();
        }
        expect(dump(unstable)).toEqual(dump(stable));
      },
    ),
    { numRuns: scaled(300) },
  );
});

test('the results are the same on a member that was reopened before each entry', {
  tags: 'scaled',
}, async () => {
  await fc.assert(
    fc.property(fc.array(anyEntry, { minLength: 1, maxLength: 12 }), (entries) => {
      const [a, b] = [member(), member()];
      entries.forEach((data, at) => {
        b.machine = StateMachine.open(b.sql);
        expect(b.machine.apply(at + 1, data)).toEqual(a.machine.apply(at + 1, data));
        b.machine.saveProgress();
      });
    }),
    { numRuns: scaled(100) },
  );
});

describe('an entry', () => {
  test('without data only advances the applied index', () => {
    const { machine, sql } = member();
    expect(machine.apply(1, new Uint8Array(0))).toMatchObject({ ok: true, results: [] });
    expect([machine.appliedIndex, machine.revision]).toEqual([1, 1]);
    machine.saveProgress();
    expect(StateMachine.open(sql).appliedIndex).toBe(1);
  });

  test('that takes several turns is applied again after a restart, though the progress was saved meanwhile', () => {
    const { machine, sql } = member();
    const keys = Array.from({ length: 2_000 }, (_, n) => set(`k${n}`));
    machine.apply(1, encodeBatch(keys));
    machine.saveProgress();
    machine.apply(2, encodeBatch([set('k0')]));
    const all = { key: bytes('k'), rangeEnd: bytes('l') };
    const value = create(DeleteRangeRequestSchema, all);
    const op = { case: 'deleteRange', value } as const;
    const data = encodeBatch([toBinary(CommandSchema, create(CommandSchema, { op }))]);
    expect(machine.applyPart(3, data, 1).ok).toBe('unfinished');
    machine.saveProgress();
    const applied = machine.apply(3, data);
    const next = StateMachine.open(sql);
    expect(next.appliedIndex).toBe(2);
    expect(next.apply(3, data)).toMatchObject({ results: applied.ok && applied.results });
  });

  test('with newer rules is not applied, and leaves the state unchanged', () => {
    const { machine } = member();
    const newer = encodeBatch([set('a')]);
    newer[1] = currentRulesVersion + 1;
    const unknown = { ok: false, unknownVersion: currentRulesVersion + 1 };
    expect(machine.apply(1, newer)).toEqual(unknown);
    expect([machine.appliedIndex, machine.revision]).toEqual([0, 1]);
  });

  test('that is not a valid batch stops the member instead of being skipped', () => {
    const garbage = new Uint8Array([0xff, 0xff]);
    expect(member().machine.apply(1, garbage)).toEqual({ ok: false, unknownVersion: 0 });
  });

  test('that is out of order throws', () => {
    const { machine } = member();
    expect(() => machine.apply(2, new Uint8Array(0))).toThrow();
    machine.apply(1, new Uint8Array(0));
    expect(() => machine.apply(1, new Uint8Array(0))).toThrow();
  });

  test('round-trips through the hand-written encoder', () => {
    for (const size of [0, 1, 127, 128, 16_383, 16_384, 300_000]) {
      const commands = [new Uint8Array(size).fill(size % 251), bytes('x')];
      const decoded = decodeBatch(encodeBatch(commands));
      expect(decoded.rulesVersion).toBe(currentRulesVersion);
      expect(decoded.commands).toEqual(commands);
    }
  });
});

describe('storage', () => {
  test('does not exist before it is created, and opening it writes nothing', () => {
    const sql = new NodeSql();
    expect(StateMachine.exists(sql)).toBe(false);
    StateMachine.create(sql);
    const written = sql.counters.rowsWritten;
    expect(StateMachine.exists(sql)).toBe(true);
    StateMachine.open(sql).saveProgress();
    expect(sql.counters.rowsWritten).toBe(written);
  });

  test('restores the saved progress when it is reopened', () => {
    const machine = new Machine();
    machine.apply(set('a'), set('a'));
    machine.reopen();
    expect([machine.machine.appliedIndex, machine.machine.revision]).toEqual([1, 3]);
    expect(machine.machine.compactRevision).toBe(-1);
  });
});
