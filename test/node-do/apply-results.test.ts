/** The results of entries are held in memory while they are applied (docs/decisions/host.md). */
import { fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { TxnResponseSchema } from '../../src/common/gen/rpc_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { newCounters } from '../../src/node-do/counters.ts';
import { type Platform, thisCode } from '../../src/node-do/platform.ts';
import { initialize } from '../../src/node-do/storage/log-store.ts';
import {
  type ApplyListener,
  MemberStorage,
  type StorageLimits,
} from '../../src/node-do/storage/member-storage.ts';
import { createSchema } from '../../src/node-do/storage/schema.ts';
import { noEffects } from '../../src/raft/effects.ts';
import type { Entry, MemberId } from '../../src/raft/types.ts';
import { bytes, grant, put as putCommand, txn } from '../kv/support.ts';
import { hashAt, put, responseOf, startCluster } from '../sim/support.ts';
import { NodeSql } from '../support/node-sql.ts';

const kiB = 1_024;

/** A command that is small in the log, but has a large result. */
const largeResultTxn = (key: string) =>
  txn({
    success: [
      { request: { case: 'requestPut', value: { key: bytes(key), value: bytes('x') } } },
      { request: { case: 'requestRange', value: { key: bytes('large') } } },
    ],
  });

const largeResultOp = (key: string) => ({ case: 'command' as const, value: largeResultTxn(key) });

function entryOf(index: number, commands: Uint8Array[]): Entry {
  return { index, term: 1, payload: { type: 'data', data: encodeBatch(commands, thisCode.rules) } };
}

function newMemberSql(): NodeSql {
  const sql = new NodeSql();
  createSchema(sql, 'incarnation');
  initialize(sql, { voters: ['1.a' as MemberId], outgoing: [], learners: [] });
  StateMachine.create(sql);
  return sql;
}

const noListener: ApplyListener = { awaits: () => false, onResult: () => {}, onApplied: () => {} };

describe('a member that applies entries', () => {
  const committed = [
    putCommand({ key: bytes('large'), value: new Uint8Array(kiB) }),
    ...['a', 'b', 'c', 'd'].map(largeResultTxn),
  ].map((command, at) => entryOf(at + 1, [command]));

  /** Applies as many of the committed entries as fit into one turn. */
  function apply(limits: Partial<StorageLimits>, listener: Partial<ApplyListener> = {}) {
    const sql = newMemberSql();
    const transaction = (work: () => void) => work();
    const platform = { sql, transaction, wallTime: () => 0 } as unknown as Platform;
    const storage = new MemberStorage(platform, newCounters(), thisCode, 1, limits);
    return storage.carryOut({ ...noEffects(), committed }, 0, null, { ...noListener, ...listener });
  }

  it('counts results that no local request waits for, but does not keep them', () => {
    let counted = 0;
    const { results, left } = apply(
      {},
      {
        awaits: ({ index }) => index === 3,
        onResult: () => {
          counted += 1;
        },
      },
    );
    expect([...results.keys()]).toEqual([3]);
    expect(counted).toBe(5);
    expect(left).toEqual([]);
  });

  it('ends its turn at the limit of result bytes, whether or not the results are awaited', () => {
    expect(apply({ resultBytesMax: 2 * kiB }).left).toEqual(committed.slice(3));
    // At least one entry is always applied, so no result is too large for a turn of its own.
    expect(apply({ resultBytesMax: 1 }).left).toEqual(committed.slice(2));
  });

  it('ends its turn at the work limit, even in the middle of a command', () => {
    // Each change costs ten, so the third entry has put its key but not read yet.
    expect(apply({ workMax: 30 }).left).toEqual(committed.slice(2));
    expect(apply({ workMax: 1 }).left).toEqual(committed.slice(1));
  });

  it('saves its progress only in a transaction, also after a fast-path command of several turns', () => {
    const sql = newMemberSql();
    const savedIndex = () => StateMachine.open(sql).appliedIndex;
    const write = (work: () => void) => {
      const before = savedIndex();
      work();
      expect(savedIndex()).toBe(before);
    };
    const transaction = (work: () => void) => work();
    const platform = { sql, transaction, write, wallTime: () => 0 } as unknown as Platform;
    const storage = new MemberStorage(platform, newCounters(), thisCode, 1, { workMax: 1 });
    const turn = (append: Entry[], entries: Entry[]) =>
      storage.carryOut({ ...noEffects(), append, committed: entries }, 0, null, noListener).left;
    const attached = Array.from({ length: 100 }, (_, n) =>
      putCommand({ key: bytes(`k${n}`), lease: 7n }),
    );
    const first = entryOf(1, [grant(7n), ...attached]);
    turn([first], [first]);
    const success = [{ request: { case: 'requestPut' as const, value: { key: bytes('a') } } }];
    const second = entryOf(2, [txn({ success })]);
    expect(turn([second], [second])).toEqual([second]);
    // The entry cannot tell this read from its own, so it requires a save.
    drain(storage.machine.leaseKeys(7n));
    expect(turn([], [second])).toEqual([]);
    expect(savedIndex()).toBe(2);
  });

  it('continues in the next turn, and reaches the same state as the other members', async () => {
    const cluster = await startCluster({ tuning: { storage: { resultBytesMax: 1 } } });
    await put(cluster, 1, 'large', 'x'.repeat(kiB));
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    for (let n = 0; n < 9; n += 1)
      responseOf(await cluster.world.settle(cluster.request(1, largeResultOp(`k${n}`))));
    cluster.drop = () => false;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(2_000);
    const [first, third] = [1, 3].map((slot) => cluster.status(slot));
    expect(third?.appliedIndex).toBe(first?.appliedIndex);
    expect(third?.counters.totals?.txns).toBe(9);
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
  });
});

it('a write that is deferred to the next turn gets its own result', async () => {
  let appendMs = () => 1;
  const cluster = await startCluster({
    tuning: { storage: { resultBytesMax: 1 } },
    latencyMs: (from, to) => (from === 1 && to > 1 ? appendMs() : 1),
  });
  await put(cluster, 1, 'large', 'x'.repeat(kiB));
  await cluster.world.pass(1_000);
  // The appends arrive together, and are committed together.
  const { world } = cluster;
  const arriveAt = world.now + 140;
  appendMs = () => Math.max(1, arriveAt - world.now);
  const pending = [];
  for (let n = 0; n < 4; n += 1) {
    pending.push(cluster.request(1, largeResultOp(`k${n}`)));
    await cluster.world.pass(30);
  }
  const revisions: number[] = [];
  for (const request of pending) {
    const reply = responseOf(await cluster.world.settle(request));
    revisions.push(Number(fromBinary(TxnResponseSchema, reply).header?.revision));
  }
  expect(revisions).toEqual([4, 5, 6, 7]);
});
