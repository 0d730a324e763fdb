/** The hashes that members compare are equal exactly when their data is equal. */
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { drain } from '../../src/kv/reads/range.ts';
import { scaled } from '../support/settings.ts';
import { Model } from './model.ts';
import { anyStepOrCompaction, runStep } from './steps.ts';
import { bytes, compact, del, grant, Machine, put, set } from './support.ts';

function keys({ machine }: Machine, revision = 0): string {
  const outcome = drain(machine.keysHash(BigInt(revision)));
  return outcome.ok ? `${outcome.response.hash}` : outcome.error;
}

function reported({ machine }: Machine, revision = 0): number | string {
  const outcome = drain(machine.keysHash(BigInt(revision)));
  return outcome.ok ? outcome.response.compactRevision : outcome.error;
}

function history({ machine }: Machine, revision = machine.revision): string {
  const outcome = drain(machine.historyHash(revision));
  return outcome.ok ? outcome.response.digest : outcome.error;
}

/** Revisions 2 to 8 put a twice, create and delete b, attach c to a lease, and put d twice. */
function sample(rowsMax = 1_000): Machine {
  const pages = { rowsMax, bytesMax: 1 << 20 };
  const machine = new Machine({ pages });
  machine.apply(set('a', '1'), set('b', '1'), set('a', '2'), del({ key: bytes('b') }));
  machine.apply(grant(7n), put({ key: bytes('c'), lease: 7n }), set('d', 'x'), set('d', 'y'));
  return machine;
}

describe('the hash of the keys', () => {
  test('does not depend on the size of its pages', () => {
    expect(new Set([1, 2, 3, 1_000].map((rows) => keys(sample(rows)))).size).toBe(1);
  });

  test('reports the revision at which the keys were read', () => {
    const { machine } = sample();
    const read = [0n, 5n].map((requested) => drain(machine.keysHash(requested)));
    expect(read).toMatchObject([{ response: { revision: 8 } }, { response: { revision: 5 } }]);
  });

  test.each([
    "UPDATE kv_data SET value = x'00' WHERE rev = 8",
    'UPDATE kv_index SET version = 0 WHERE rev = 8',
    'UPDATE kv_index SET created = 3 WHERE rev = 8',
    'UPDATE kv_index SET version = 9 WHERE rev = 8',
    "UPDATE kv_index SET lease = '9' WHERE rev = 6",
    'DELETE FROM kv_index WHERE rev = 8',
    'DELETE FROM kv_index WHERE rev = 5',
  ])('changes with %s', (statement) => {
    const machine = sample().rewriteAsRows();
    const before = keys(machine);
    machine.sql.run(statement);
    expect(keys(machine)).not.toBe(before);
  });

  test('at a revision is unchanged by later writes and compactions', () => {
    const machine = sample();
    const original = keys(machine);
    machine.apply(set('a', '9'), compact(5));
    expect(keys(machine, 8)).toBe(original);
    machine.compactAll();
    expect(keys(machine, 8)).toBe(original);
    machine.apply(compact(8));
    expect(keys(machine, 8)).toBe(original);
    machine.compactAll(4);
    expect(keys(machine, 8)).toBe(original);
    expect(keys(machine)).not.toBe(original);
  });

  test('at a compacted or future revision is an error', () => {
    const machine = sample();
    machine.apply(compact(5));
    const { revision } = machine.machine;
    expect([4, 5, revision, revision + 1].map((rev) => reported(machine, rev))).toEqual([
      ...['Compacted', -1, 5, 'FutureRev'],
    ]);
  });

  test('fails if the revision is compacted between two pages', () => {
    const machine = sample(1);
    const pages = machine.machine.keysHash(5n);
    expect(pages.next().done).toBe(false);
    machine.apply(compact(6));
    expect(drain(pages)).toEqual({ ok: false, error: 'Compacted' });
  });

  test('is never 0, which JSON would leave out', () => {
    expect(Number(keys(new Machine()))).toBeGreaterThan(0);
  });

  test('reports the compact revision as etcd does', () => {
    const machine = sample();
    expect(reported(machine)).toBe(-1);
    machine.apply(compact(3));
    expect(reported(machine)).toBe(3);
    machine.apply(compact(5));
    machine.reopen();
    expect([reported(machine), reported(machine, 5), reported(machine, 6)]).toEqual([5, 3, 5]);
    const other = new Machine();
    other.apply(compact(0), set('a'), compact(2));
    expect([reported(other), reported(other, 2)]).toEqual([-1, 0]);
    for (let rev = 3; rev < 13; rev += 1) other.apply(set('a'), compact(rev));
    expect(reported(other)).toBe(12);
  });

  test('is equal on two members that compact and restart differently', {
    tags: ['long', 'scaled'],
  }, async () => {
    const steps = fc.array(anyStepOrCompaction, { minLength: 5, maxLength: 25 });
    await fc.assert(
      fc.property(steps, fc.nat(), (taken, at) => {
        const machine = new Machine({ pages: { rowsMax: 2, bytesMax: 64 } });
        const model = new Model();
        for (const step of taken) runStep(step, machine, model);
        const other = new Machine();
        for (const entry of machine.entries) other.applyEntry(entry);
        other.compactAll(4);
        const { revision, compactRevision } = machine.machine;
        const least = Math.max(1, compactRevision);
        const requested = least + (at % (revision - least + 1));
        expect(keys(machine, requested)).toBe(keys(other, requested));
        expect(history(machine, requested)).toBe(history(other, requested));
      }),
      { numRuns: scaled(150) },
    );
  });
});

describe('the hash of the history', () => {
  test.each([
    "UPDATE kv_data SET value = x'00' WHERE rev = 2",
    'DELETE FROM kv_index WHERE rev = 5',
    "UPDATE kv_index SET lease = '9' WHERE rev = 6",
  ])('changes with %s', (statement) => {
    const machine = sample().rewriteAsRows();
    expect(history(machine)).toBe(history(sample()));
    machine.reopen();
    machine.sql.run(statement);
    expect(history(machine)).not.toBe(history(sample()));
  });

  test('restarts if a compaction runs between two pages', () => {
    const machine = sample(1);
    const pages = machine.machine.historyHash(7);
    pages.next();
    machine.apply(compact(6));
    machine.compactAll();
    const outcome = drain(pages);
    machine.reopen();
    expect(outcome.ok && outcome.response).toMatchObject({
      digest: history(machine, 7),
      compactRevision: 6,
    });
  });

  test('reads only new rows, and equals a full hash after a restart', () => {
    const machine = sample();
    const rowsRead = (revision: number) => {
      const outcome = drain(machine.machine.historyHash(revision));
      return outcome.ok && outcome.response.rowsRead;
    };
    expect([5, 8, 8, 7].map(rowsRead)).toEqual([4, 3, 0, 6]);
    machine.apply(set('a', '3'), set('e', '1'));
    expect(rowsRead(10)).toBe(3);
    const resumed = history(machine);
    machine.reopen();
    expect(history(machine)).toBe(resumed);
    machine.apply(compact(9));
    expect(rowsRead(10)).toBe(9);
  });

  test('ignores leases and later revisions', () => {
    const machine = sample();
    const before = history(machine, 8);
    machine.apply(grant(9n), set('z'));
    expect(history(machine, 8)).toBe(before);
    expect(history(machine, 10)).toBe('FutureRev');
  });
});
