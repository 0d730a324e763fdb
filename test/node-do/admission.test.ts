/**
 * The leader refuses writes that no member could apply in one turn, so they never reach the log.
 */
import { readFileSync } from 'node:fs';
import { create, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it, vi } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { RevertSchema } from '../../src/common/gen/history_pb.js';
import { isEtcdErrorName } from '../../src/common/protocol/errors.ts';
import { leasesMax } from '../../src/common/protocol/limits.ts';
import { inconclusiveErrors } from '../../src/group/result.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { revisionError } from '../../src/kv/reads/revision-times.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { admit } from '../../src/node-do/service/write-gate.ts';
import { addRole, addUser, deleteRole, grantRole } from '../kv/auth/support.ts';
import { bytes, del, grant, put as putCommand, txn } from '../kv/support.ts';
import type { Cluster } from '../sim/cluster.ts';
import { onceOf } from '../sim/simulator/writes.ts';
import { put, startCluster } from '../sim/support.ts';
import { NodeSql } from '../support/node-sql.ts';

const keys = 700;

/** Puts and deletes all keys, without compacting. */
async function withDeletedKeys(): Promise<Cluster> {
  const cluster = await startCluster();
  for (let n = 0; n < keys; n += 1) await put(cluster, 1, `k${n}`, '');
  await write(cluster, del({ key: bytes('k'), rangeEnd: bytes('l') }));
  return cluster;
}

async function write(cluster: Cluster, command: Uint8Array): Promise<string> {
  const { outcome } = await cluster.world.settle(
    cluster.request(1, { case: 'command', value: command }),
  );
  return outcome.case === 'failure' ? outcome.value.error : (outcome.case ?? '');
}

type Ops = NonNullable<Parameters<typeof txn>[0]['success']>;

/** Returns `count` operations, each of which deletes all keys and finds none. */
function deletes(count: number): Ops {
  const value = { key: bytes('k'), rangeEnd: bytes('l') };
  return Array(count).fill({ request: { case: 'requestDeleteRange', value } });
}

describe('a write that scans uncompacted history', () => {
  it("is refused before it reaches the log if it exceeds one turn's work", {
    tags: 'long',
  }, async () => {
    const cluster = await withDeletedKeys();
    const value = { success: deletes(40) };
    const nested: Ops = Array(40).fill({ request: { case: 'requestTxn', value } });
    const { lastIndex } = cluster.status(1);
    expect(await write(cluster, txn({ success: nested }))).toBe('TooMuchHistory');
    expect(cluster.status(1).lastIndex).toBe(lastIndex);
    expect(await write(cluster, txn({ success: deletes(40) }))).toBe('response');
  });

  it('is admitted if another copy was applied during the estimate', () => {
    const sql = new NodeSql();
    StateMachine.create(sql);
    const machine = StateMachine.open(sql);
    vi.spyOn(machine, 'estimateVersionsRead').mockImplementation(function* (_, atMost) {
      yield;
      return atMost + 1;
    });
    const command = onceOf(txn({ success: deletes(1) }), 'a');
    expect(tryAdmit(machine, 0, command)).toEqual({ ok: false, error: 'TooMuchHistory' });
    const admission = admit(machine, 0, command, null);
    expect(admission.next().done).toBe(false);
    machine.apply(1, encodeBatch([command], 5));
    expect(drain(admission)).toEqual({ ok: true, response: 0 });
  });
});

it('no unstored refusal of a revert or of the gate settles the other copies of a write', () => {
  const sources = [
    'kv/commands/revert.ts',
    'node-do/service/call-admission.ts',
    'node-do/service/large-commits.ts',
    'node-do/service/write-gate.ts',
  ].map((path) => readFileSync(`${import.meta.dirname}/../../src/${path}`, 'utf8'));
  const words = new Set([...sources, revisionError].join().match(/(?<=['"])\w+(?=['"])/g));
  const errors = new Set([...words].filter(isEtcdErrorName));
  // A compaction is permanent, so later copies fail too. The gate finds the response of an earlier copy.
  expect([...errors.difference(inconclusiveErrors)]).toEqual(['Compacted']);
});

describe('a write that reuses stored values', () => {
  it('may exceed what members hold in memory', { tags: 'long' }, async () => {
    const cluster = await startCluster({ size: 1 });
    for (let n = 0; n < 34; n += 1) await put(cluster, 1, `k${n}`, 'x'.repeat(1_000_000));
    const keep = (count: number) =>
      Array.from({ length: count }, (_, n) => {
        const value = { key: bytes(`k${n}`), ignoreValue: true };
        return { request: { case: 'requestPut' as const, value } };
      });
    const { revision } = cluster.status(1);
    expect(await write(cluster, txn({ success: keep(30) }))).toBe('response');
    expect(await write(cluster, txn({ success: keep(34) }))).toBe('response');
    await write(cluster, del({ key: bytes('k'), rangeEnd: bytes('l') }));
    const range = { key: bytes('k'), rangeEnd: bytes('l'), revision: BigInt(revision) };
    const op = { case: 'revert' as const, value: create(RevertSchema, range) };
    const revert = toBinary(CommandSchema, create(CommandSchema, { op }));
    // A revert spills what does not fit into memory.
    expect(await write(cluster, revert)).toBe('response');
  });
});

describe('leases', () => {
  it('are limited to the number that a leader can keep in memory', () => {
    const sql = new NodeSql();
    StateMachine.create(sql);
    const machine = StateMachine.open(sql);
    const admitWith = (size: number, command: Uint8Array) => tryAdmit(machine, size, command);
    expect(admitWith(leasesMax - 1, grant(7n))).toMatchObject({ ok: true });
    expect(admitWith(leasesMax, grant(7n))).toMatchObject({ ok: false, error: 'TooManyLeases' });
    expect(admitWith(leasesMax, putCommand({ key: bytes('k') }))).toMatchObject({ ok: true });
  });

  it('admit a retried idempotent grant even if it took the last free lease', () => {
    const sql = new NodeSql();
    StateMachine.create(sql);
    const machine = StateMachine.open(sql);
    const granted = onceOf(grant(7n), 'a');
    expect(tryAdmit(machine, leasesMax, granted)).toMatchObject({
      ok: false,
      error: 'TooManyLeases',
    });
    machine.apply(1, encodeBatch([granted], 5));
    expect(tryAdmit(machine, leasesMax, granted)).toMatchObject({ ok: true });
  });
});

it('a change of many users reports its cost, so that an entry fits into one turn', () => {
  const sql = new NodeSql();
  StateMachine.create(sql);
  const machine = StateMachine.open(sql);
  const users = Array.from({ length: 100 }, (_, at) => `u${at}`);
  const commands = users.flatMap((name) => [addUser(name), grantRole(name, 'r')]);
  machine.apply(1, encodeBatch([addRole('r'), addRole('s'), ...commands]));
  const versionsOf = (command: Uint8Array) => {
    const admitted = tryAdmit(machine, 0, command);
    return admitted.ok ? admitted.response : -1;
  };
  expect(versionsOf(deleteRole('r'))).toBeGreaterThan(30 * users.length);
  expect(versionsOf(deleteRole('s'))).toBe(users.length);
  expect(versionsOf(grantRole('u7', 's'))).toBeGreaterThan(30);
});

function tryAdmit(machine: StateMachine, leases: number, command: Uint8Array) {
  return drain(admit(machine, leases, command, null));
}
