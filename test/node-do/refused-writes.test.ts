/** A storage that refuses writes: what keeps working, and which errors clients get. */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { ChangeMembershipSchema, type MemberRequest } from '../../src/common/gen/member_pb.js';
import { DeleteRangeRequestSchema, RangeResponseSchema } from '../../src/common/gen/rpc_pb.js';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import { Cluster } from '../sim/cluster.ts';
import { groupOf } from '../sim/simulator/oracle.ts';
import { refuseAfter } from '../sim/storage-refusals.ts';
import {
  get,
  getOp,
  grant,
  hashAt,
  hasLease,
  put,
  putOp,
  responseOf,
  sendUntilServed,
  startCluster,
  valueIn,
} from '../sim/support.ts';

/** A large delete writes rows before it is finished. */
const spillsEarly = {
  storage: { packed: { ...defaultPackedLimits, freshVersionsMax: 100, historyRowBytesMax: 200 } },
};

/** Reads at a follower without its leader. Returns the revision and the value. */
async function readOwn(cluster: Cluster, slot: number, overrides: Partial<MemberRequest> = {}) {
  const options = { serializable: true, timeoutMs: 10_000, ...overrides };
  const reply = await cluster.world.settle(cluster.request(slot, getOp('a'), options));
  const { header } = fromBinary(RangeResponseSchema, responseOf(reply));
  return { revision: Number(header?.revision), value: valueIn(reply) };
}

function deleteOp(from: string, to: string) {
  const encoder = new TextEncoder();
  const range = { key: encoder.encode(from), rangeEnd: encoder.encode(to) };
  const value = create(DeleteRangeRequestSchema, range);
  const command = create(CommandSchema, { op: { case: 'deleteRange', value } });
  return { case: 'command' as const, value: toBinary(CommandSchema, command) };
}

describe('a member whose storage refuses writes', () => {
  it('still serves linearizable reads, and fails writes with WritesRefused', async () => {
    const cluster = await startCluster();
    const allow = refuseAfter(cluster, 0, [1, 2, 3]);
    const startedAt = cluster.world.now;
    const { outcome } = await cluster.world.settle(cluster.request(1, putOp('a', '2')));
    expect(outcome).toMatchObject({ value: { error: 'WritesRefused', outcomeUnknown: false } });
    for (let n = 0; n < 20; n += 1) {
      expect(await get(cluster, 1, 'a')).toBe('1');
      await cluster.world.pass(10_000);
    }
    expect(cluster.aborts).toEqual([]);
    expect(cluster.world.now - startedAt).toBeLessThan(201_000);
    allow();
    await cluster.world.pass(30_000);
    await put(cluster, 1, 'a', '3');
    expect(await get(cluster, 1, 'a')).toBe('3');
  });

  it('returns WritesRefused at once if it cannot even write its boot number', async () => {
    const cluster = await startCluster();
    // Such an instance may lack the last write.
    await put(cluster, 1, 'b', '1');
    cluster.stopAll();
    refuseAfter(cluster, 0, [1, 2, 3]);
    const startedAt = cluster.world.now;
    for (const op of [getOp('a'), putOp('a', '2')]) {
      const { outcome } = await cluster.world.settle(cluster.request(1, op));
      expect(outcome).toMatchObject({ value: { error: 'WritesRefused' } });
    }
    expect(cluster.world.now - startedAt).toBeLessThan(100);
    expect(await get(cluster, 1, 'a', { serializable: true })).toBe('1');
  });

  it('creates no tenant, and returns WritesRefused at once', async () => {
    const cluster = new Cluster();
    refuseAfter(cluster, 0, [1, 2, 3]);
    const { outcome } = await cluster.world.settle(cluster.request(1, putOp('a', '1')));
    expect(outcome).toMatchObject({ value: { error: 'WritesRefused' } });
  });

  it('keeps serving reads as the only member if its rows run out between two parts of a delete', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster({ size: 1, tuning: spillsEarly });
    const puts = Array.from({ length: 4_000 }, (_, at) => cluster.request(1, putOp(`k${at}`, 'x')));
    await cluster.world.settle(Promise.all(puts));
    await cluster.world.pass(5_000);
    const allow = refuseAfter(cluster, 12, [1]);
    const deleting = cluster.request(1, deleteOp('k', 'l'), { timeoutMs: 3_000 });
    const { outcome } = await cluster.world.settle(deleting);
    expect(outcome).toMatchObject({ value: { outcomeUnknown: true } });
    for (let n = 0; n < 10; n += 1) {
      expect(valueIn(await sendUntilServed(cluster, getOp('a'), [1]))).toBe('1');
      expect(valueIn(await sendUntilServed(cluster, getOp('k3999'), [1]))).toBe('x');
      await cluster.world.pass(10_000);
    }
    allow();
    await cluster.world.pass(300_000);
    expect(await get(cluster, 1, 'k3999')).toBe(null);
    await put(cluster, 1, 'a', '2');
    expect(await get(cluster, 1, 'a')).toBe('2');
  });

  it.each([[[1, 2, 3]], [[1]], [[2, 3]], [[2]]])(
    'keeps serving reads wherever its rows run out, at slots %j',
    { tags: 'long' },
    async (slots) => {
      for (let rows = 0; rows <= 16; rows += 1) {
        const cluster = await startCluster();
        const allow = refuseAfter(cluster, rows, slots);
        const results = [];
        for (const value of ['2', '3', '4']) {
          const pending = cluster.request(1, putOp('a', value), { timeoutMs: 2_000 });
          const { outcome } = await cluster.world.settle(pending);
          results.push(outcome.case === 'response' ? value : '');
          const acknowledged = results.findLast((result) => result !== '') ?? '1';
          for (let n = 0; n < 3; n += 1) {
            const seen = Number(await get(cluster, 1, 'a', { timeoutMs: 2_000 }));
            expect(seen, `${rows} rows, ${value}`).toBeGreaterThanOrEqual(Number(acknowledged));
            await cluster.world.pass(3_000);
          }
        }
        expect(cluster.aborts).toEqual([]);
        allow();
        await cluster.world.pass(60_000);
        await sendUntilServed(cluster, putOp('a', '5'));
        await cluster.world.pass(120_000);
        expect(new Set([1, 2, 3].map((at) => hashAt(cluster, at))).size).toBe(1);
      }
    },
  );

  describe('and that has yet to apply entries', () => {
    /** Slot 2 has committed entries that it has not applied. Each revision has its own value. */
    async function startWithUnappliedEntries(): Promise<Cluster> {
      const cluster = await startCluster();
      for (let revision = 3; revision < 20; revision += 1)
        expect(await put(cluster, 1, 'a', `${revision - 1}`)).toBe(revision);
      const { appliedIndex, commitIndex } = cluster.status(2);
      expect(appliedIndex).toBeLessThan(commitIndex);
      return cluster;
    }

    it('serves consistent reads, and never an older state than before', {
      tags: 'long',
    }, async () => {
      for (let rows = 0; rows <= 40; rows += 1) {
        const cluster = await startWithUnappliedEntries();
        const allow = refuseAfter(cluster, rows, [2]);
        let before = 0;
        for (let n = 0; n < 3; n += 1) {
          const { revision, value } = await readOwn(cluster, 2);
          expect(value, `${rows} rows`).toBe(`${revision - 1}`);
          expect(revision, `${rows} rows`).toBeGreaterThanOrEqual(before);
          before = revision;
        }
        allow();
      }
    });

    it('waits until a minimum revision is in its rows', async () => {
      const cluster = await startWithUnappliedEntries();
      const allow = refuseAfter(cluster, 3, [2]);
      cluster.world.schedule(500, allow);
      const { revision, value } = await readOwn(cluster, 2, { minRevision: 4n });
      expect(revision).toBeGreaterThanOrEqual(4);
      expect(value).toBe(`${revision - 1}`);
    });
  });
});

describe('without any request, a follower whose storage accepts writes again', () => {
  it('applies the entry that it holds, and was called only a few times a minute meanwhile', async () => {
    const cluster = await startCluster();
    await cluster.world.pass(5_000);
    const allow = refuseAfter(cluster, 1, [2]);
    // A put would be applied without a write.
    await cluster.world.settle(cluster.request(1, deleteOp('a', 'b')));
    await cluster.world.pass(30_000);
    cluster.traffic.length = 0;
    await cluster.world.pass(600_000);
    expect(cluster.traffic.length).toBeLessThan(100);
    const { commitIndex } = cluster.status(1);
    expect(cluster.status(2)).toMatchObject({
      lastIndex: commitIndex,
      appliedIndex: commitIndex - 1,
    });
    allow();
    await cluster.world.pass(600_000);
    expect(cluster.status(2).appliedIndex).toBe(commitIndex);
  });

  it('completes the change of members that has waited for it', async () => {
    const cluster = await startCluster();
    const allow = refuseAfter(cluster, 0, [2]);
    const value = create(ChangeMembershipSchema, { voters: [1, 2] });
    const pending = cluster.request(1, { case: 'changeMembership', value }, { timeoutMs: 5_000 });
    await cluster.world.settle(pending);
    await cluster.world.pass(30_000);
    const outgoingAt = (slot: number) =>
      groupOf(cluster.instance(slot))?.core.configuration.outgoing;
    expect(outgoingAt(1)).toHaveLength(3);
    allow();
    await cluster.world.pass(120_000);
    for (const slot of [1, 2])
      expect([cluster.status(slot).voters, outgoingAt(slot)]).toEqual([[1, 2], []]);
  });
});

describe('a member with unsaved changes whose storage refuses writes', () => {
  /** The number of puts that its tables lack. */
  const puts = 30;

  async function startRefusingWrites(size: 1 | 3): Promise<Cluster> {
    const cluster = await startCluster({ size });
    for (let n = 2; n <= puts; n += 1) await put(cluster, 1, 'a', `${n}`);
    await cluster.world.pass(1_000);
    refuseAfter(cluster, 0, size === 1 ? [1] : [1, 2, 3]);
    return cluster;
  }

  it.each([1, 3] as const)('still serves all writes in a group of %i', async (size) => {
    const cluster = await startRefusingWrites(size);
    for (let n = 0; n < 5; n += 1) {
      const { outcome } = await cluster.world.settle(cluster.request(1, putOp('a', 'refused')));
      expect(outcome).toMatchObject({ value: { error: 'WritesRefused' } });
      expect(await get(cluster, 1, 'a')).toBe(`${puts}`);
      expect(await get(cluster, 1, 'a', { serializable: true })).toBe(`${puts}`);
      await cluster.world.pass(10_000);
    }
    expect(cluster.aborts).toEqual([]);
  });

  it('serves at least all but the last write in an instance that cannot write its boot number', async () => {
    const cluster = await startRefusingWrites(3);
    cluster.stopAll();
    const seen = Number(await get(cluster, 1, 'a', { serializable: true }));
    expect(seen).toBeGreaterThanOrEqual(puts - 1);
  });
});

describe('a member whose object is full pauses between its attempts to apply', () => {
  /** Counts the statements attempted at `slot` within ten seconds, and then lets them succeed. */
  async function countAttempts(cluster: Cluster, slot: number, allow: () => void): Promise<number> {
    const sql = cluster.sql(slot);
    const { run } = sql;
    let tries = 0;
    sql.run = (query, ...bindings) => {
      tries += 1;
      if (tries > 1_000) allow();
      run.call(sql, query, ...bindings);
    };
    await cluster.world.pass(10_000);
    const counted = tries;
    allow();
    await cluster.world.pass(60_000);
    const { appliedIndex, commitIndex } = cluster.status(slot);
    expect(appliedIndex).toBe(commitIndex);
    return counted;
  }

  it('the entries that a follower has deferred', async () => {
    const cluster = await startCluster();
    for (let value = 2; value < 20; value += 1) await put(cluster, 1, 'a', `${value}`);
    const allow = refuseAfter(cluster, 0, [2], 'database or disk is full');
    expect(await countAttempts(cluster, 2, allow)).toBeLessThan(100);
    expect(hashAt(cluster, 2)).toBe(hashAt(cluster, 1));
  });

  it('the rest of a large delete', { tags: 'long' }, async () => {
    const cluster = await startCluster({ size: 1, tuning: spillsEarly });
    const puts = Array.from({ length: 4_000 }, (_, at) => cluster.request(1, putOp(`k${at}`, 'x')));
    await cluster.world.settle(Promise.all(puts));
    await cluster.world.pass(5_000);
    const allow = refuseAfter(cluster, 12, [1], 'database or disk is full');
    const deleting = cluster.request(1, deleteOp('k', 'l'), { timeoutMs: 3_000 });
    expect(await countAttempts(cluster, 1, allow)).toBeLessThan(100);
    await deleting;
    expect(await get(cluster, 1, 'k3999')).toBe(null);
  });
});

describe('after a spending limit, during which the platform has dropped the alarms', () => {
  const slots = [1, 2, 3];
  const cap = "Exceeded the account's spending cap for Durable Objects.";

  it.each(slots)(
    'one read that wakes slot %i is enough for the leases to expire',
    async (woken) => {
      const cluster = await startCluster();
      await grant(cluster, 1, 7n, 10);
      await cluster.world.pass(1_000);
      const allow = refuseAfter(cluster, 0, slots, cap);
      cluster.drop = () => true;
      const setAlarm = cluster.setAlarm.bind(cluster);
      cluster.setAlarm = () => {};
      await cluster.world.pass(8 * 86_400_000);
      cluster.stopAll();
      for (const slot of slots) setAlarm(slot, null);
      cluster.setAlarm = setAlarm;
      cluster.drop = () => false;
      allow();
      expect(slots.map((slot) => hasLease(cluster, slot, 7n))).toEqual([true, true, true]);
      cluster.stopAll();
      expect(await get(cluster, woken, 'a', { serializable: true })).toBe('1');
      await cluster.world.pass(60_000);
      expect(slots.map((slot) => hasLease(cluster, slot, 7n))).toEqual([false, false, false]);
    },
  );
});
