/** Leases and attached keys read the same whether they are in memory, in rows, or partly in each. */
import { expect, test } from 'vitest';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { Random } from '../support/random.ts';
import { testSeed } from '../support/seed.ts';
import { bytes, del, expire, grant, Machine, MemberMachine, put, revoke, set } from './support.ts';

const ids = [-3n, 1n, 2n, 10n];
const attached = (key: string, lease: bigint) => put({ key: bytes(key), lease });

function stateOf(target: Machine) {
  const { machine } = target;
  const pages = [null, ...ids].map((after) => machine.leasePage(after, 2));
  return { pages, keys: ids.map((id) => target.leaseKeys(id)), hash: target.hash() };
}

function randomCommand(random: Random, { machine }: Machine): Uint8Array {
  const id = random.pick(ids);
  const key = random.pick([...'abcdefgh']);
  return random.pick([
    ...[grant(id), grant(id), revoke(id), expire(id, machine.lease(id)?.grant ?? 0)],
    ...Array.from({ length: 6 }, () => attached(key, id)),
    ...[set(key), del({ key: bytes(key) })],
  ]);
}

test('a member that saves and restarts at random agrees with one that saves every entry', {
  tags: 'long',
}, () => {
  const random = new Random(testSeed);
  // Leases with more than two keys are deleted in steps.
  const [eager, lazy] = [new Machine({ changes: 2 }), new MemberMachine({ changes: 2 })];
  for (let n = 0; n < 600; n += 1) {
    const commands = Array.from({ length: random.integer(1, 3) }, () =>
      randomCommand(random, eager),
    );
    const entry = encodeBatch(commands);
    expect(lazy.applyEntry(entry)).toEqual(eager.applyEntry(entry));
    if (random.next() < 0.08) lazy.machine.saveProgress();
    if (random.next() < 0.05) lazy.reopen();
    expect(stateOf(lazy)).toEqual(stateOf(eager));
  }
});

test('a lease that expires before the next save writes no row', () => {
  const machine = new MemberMachine();
  // The entry that adopts the rules is saved.
  machine.apply();
  const before = machine.sql.counters.rowsWritten;
  for (const command of [grant(7n), attached('a', 7n), expire(7n, 2)]) machine.apply(command);
  expect([machine.machine.revision, machine.contents()]).toEqual([3, []]);
  expect(machine.sql.counters.rowsWritten).toBe(before);
  machine.machine.saveProgress();
  // The save writes one history row and the progress row.
  expect(machine.sql.counters.rowsWritten).toBe(before + 2);
});

test('a reused lease ID keeps more keys than fit into memory', () => {
  const machine = new MemberMachine();
  const keys = Array.from({ length: 300 }, (_, at) => `k${1_000 + at}`);
  machine.apply(grant(7n), attached('old', 7n));
  machine.machine.saveProgress();
  machine.apply(revoke(7n), grant(7n), ...keys.map((key) => attached(key, 7n)));
  machine.reopen();
  expect(machine.leaseKeys(7n)).toEqual(keys);
});

test('an entry that reads many keys of a lease is saved, so that no restart repeats it', () => {
  const machine = new MemberMachine();
  machine.apply(grant(7n), ...Array.from({ length: 70 }, (_, at) => attached(`k${at}`, 7n)));
  machine.machine.saveProgress();
  machine.apply(revoke(7n));
  expect(machine.machine.unsaved).toBe(0);
});
