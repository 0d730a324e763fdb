/**
 * A tenant's quota: filling it, refused writes, freeing space and resuming
 * (src/node-do/upkeep/README.md).
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { RevertSchema } from '../../src/common/gen/history_pb.js';
import { AlarmType, StatusResponseSchema } from '../../src/common/gen/maintenance_pb.js';
import {
  MaintenanceQuerySchema,
  type MemberReply,
  type MemberRequest,
} from '../../src/common/gen/member_pb.js';
import { DeleteRangeRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { addRole, addUser, enable, grantRole } from '../kv/auth/support.ts';
import { clear, raise } from '../kv/maintenance.ts';
import { bytes, txn } from '../kv/support.ts';
import { tenantChange } from '../kv/tenant/support.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  compactOp,
  get,
  grantOp,
  putOp,
  responseOf,
  revokeOp,
  sendUntilServed,
  startCluster,
} from '../sim/support.ts';
import { rewriteAsRows } from '../support/stored-versions.ts';

const kiB = 1_024;
const quotaBytes = 512 * kiB;
const pageBytes = 4 * kiB;
const value = 'x'.repeat(8 * kiB);
const command = (data: Uint8Array): MemberRequest['op'] => ({ case: 'command', value: data });

function deleteOp(): MemberRequest['op'] {
  const all = create(DeleteRangeRequestSchema, {
    key: new TextEncoder().encode('f'),
    rangeEnd: new TextEncoder().encode('g'),
  });
  const op = { case: 'deleteRange' as const, value: all };
  return command(toBinary(CommandSchema, create(CommandSchema, { op })));
}

async function outcomeOf(
  cluster: Cluster,
  op: MemberRequest['op'],
  credentials: Partial<MemberRequest> = {},
  slot = 1,
): Promise<string> {
  const { outcome } = await cluster.world.settle(cluster.request(slot, op, credentials));
  return outcome.case === 'failure' ? outcome.value.error : (outcome.case ?? 'nothing');
}

async function status(cluster: Cluster, slot: number) {
  const query = { case: 'status' as const, value: {} };
  const pending = create(MaintenanceQuerySchema, { query });
  const reply: MemberReply = await cluster.world.settle(
    cluster.request(slot, { case: 'maintenance', value: pending }),
  );
  return fromBinary(StatusResponseSchema, responseOf(reply));
}

async function startWithAllHistory(): Promise<Cluster> {
  const cluster = await startCluster({ settings: { quotaBytes } });
  const change = tenantChange({ case: 'applySettings', value: { revision: 1n, history: 'all' } });
  expect(await outcomeOf(cluster, command(change), { operator: true })).toBe('response');
  return cluster;
}

/** Puts until a put is refused, and returns how many succeeded. */
async function fill(cluster: Cluster): Promise<number> {
  for (let n = 0; n < 1_000; n += 1) {
    const result = await outcomeOf(cluster, putOp(`f${n}`, value));
    if (result === 'NoSpace') return n;
    expect(result).toBe('response');
  }
  throw new Error('never full');
}

describe('a tenant that is full', () => {
  it('refuses writes that add data, reports the alarm at every member, and resumes when space is freed', {
    tags: 'long',
  }, async () => {
    const cluster = await startWithAllHistory();
    const count = await fill(cluster);
    expect(count).toBeGreaterThan(30);
    expect(count).toBeLessThan(quotaBytes / value.length);
    expect(cluster.log).toEqual(['1: storage quota exceeded; writes that add data are rejected']);
    // The followers learn of the commit when the leader becomes idle.
    await cluster.world.pass(1_000);
    for (const slot of [1, 2, 3]) {
      const { errors, dbSize, dbSizeInUse } = await status(cluster, slot);
      expect(errors).toEqual([`memberID:${(await status(cluster, 1)).leader} alarm:NOSPACE `]);
      // In the tables the values fill whole pages, which are known only once they are written.
      expect(dbSizeInUse).toBeLessThanOrEqual(quotaBytes + 2 * pageBytes);
      expect(dbSizeInUse).toBeGreaterThan(quotaBytes / 2);
      expect(dbSize).toBeGreaterThan(dbSizeInUse);
    }
    for (const op of [putOp('a', '2'), grantOp(8n, 60)])
      expect(await outcomeOf(cluster, op)).toBe('NoSpace');
    expect(await get(cluster, 1, 'a')).toBe('1');
    const { revision = 0n } = (await status(cluster, 1)).header ?? {};
    expect(await outcomeOf(cluster, deleteOp())).toBe('response');
    // Free space alone does not end the alarm. A client has to clear it.
    expect(await outcomeOf(cluster, compactOp(Number(revision) + 1, true))).toBe('response');
    expect(await outcomeOf(cluster, putOp('a', '2'))).toBe('NoSpace');
    const { leader } = await status(cluster, 1);
    expect(await outcomeOf(cluster, command(clear(AlarmType.NOSPACE, leader)))).toBe('response');
    expect(await outcomeOf(cluster, putOp('a', '2'))).toBe('response');
    // The deleted data has freed its space, so as much fits as before.
    expect(await fill(cluster)).toBeGreaterThanOrEqual(count - 2);
  });

  it('also refuses puts with ignoreValue, although their requests are small', async () => {
    const cluster = await startWithAllHistory();
    for (let n = 0; n < 8; n += 1)
      expect(await outcomeOf(cluster, putOp(`f${n}`, value))).toBe('response');
    const success = Array.from({ length: 8 }, (_, n) => ({
      request: {
        case: 'requestPut' as const,
        value: { key: bytes(`f${n}`), ignoreValue: true },
      },
    }));
    const keep = () => outcomeOf(cluster, command(txn({ success })));
    const result = [];
    for (let n = 0; n < 20; n += 1) result.push(await keep());
    expect(result[0]).toBe('response');
    expect(result.at(-1)).toBe('NoSpace');
    expect((await status(cluster, 1)).dbSizeInUse).toBeLessThanOrEqual(quotaBytes);
  });

  it('refuses a revert that would rewrite too much, but still accepts small writes', async () => {
    const cluster = await startCluster({ settings: { quotaBytes } });
    for (let n = 0; n < 8; n += 1) await outcomeOf(cluster, putOp(`f${n}`, value));
    const full = (await status(cluster, 1)).header?.revision ?? 0n;
    await outcomeOf(cluster, deleteOp());
    const result: string[] = [];
    for (let n = 0; n < 20 && result.at(-1) !== 'NoSpace'; n += 1) {
      const range = { key: bytes('f'), rangeEnd: bytes('g'), revision: full + BigInt(n % 2) };
      const op = { case: 'revert' as const, value: create(RevertSchema, range) };
      const data = toBinary(CommandSchema, create(CommandSchema, { op }));
      result.push(await outcomeOf(cluster, command(data)));
    }
    expect([result[0], result.at(-1)]).toEqual(['response', 'NoSpace']);
    expect((await status(cluster, 1)).dbSizeInUse).toBeLessThanOrEqual(quotaBytes);
    expect(await outcomeOf(cluster, putOp('a', '2'))).toBe('response');
  });

  it('raises the alarm again at once if it is cleared without free space', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster({ settings: { quotaBytes } });
    await fill(cluster);
    const { leader } = await status(cluster, 1);
    expect(await outcomeOf(cluster, command(clear(AlarmType.NOSPACE, leader)))).toBe('response');
    expect(await outcomeOf(cluster, putOp('more', value))).toBe('NoSpace');
    expect((await status(cluster, 2)).errors.length).toBe(1);
  });

  it('does not grow its log, however often clients retry', { tags: 'long' }, async () => {
    const cluster = await startCluster({ settings: { quotaBytes } });
    await fill(cluster);
    const { lastIndex } = cluster.status(1);
    for (let n = 0; n < 50; n += 1) await outcomeOf(cluster, putOp('more', value));
    expect(cluster.status(1).lastIndex).toBe(lastIndex);
  });

  it('still refuses writes under another leader', { tags: 'long' }, async () => {
    const cluster = await startCluster({ settings: { quotaBytes } });
    await fill(cluster);
    cluster.stop(1);
    const result = async () => outcomeOf(cluster, putOp('a', '2'), { suspectTerm: 0n }, 2);
    let last = await result();
    for (let n = 0; n < 10 && last !== 'NoSpace'; n += 1) last = await result();
    expect(last).toBe('NoSpace');
  });

  it("cannot be faked by an unauthorized client's large write", async () => {
    const cluster = await startCluster({ settings: { quotaBytes: 256 * kiB } });
    const root = ['root', 'root'] as const;
    for (const item of [addUser(root[0]), addRole(root[0]), grantRole(...root), enable])
      expect(await outcomeOf(cluster, command(item))).toBe('response');
    expect(await outcomeOf(cluster, putOp('a', 'x'.repeat(300 * kiB)))).toBe('UserEmpty');
    expect((await statusAs(cluster)).errors).toEqual([]);
    const operator = { operator: true };
    expect(await outcomeOf(cluster, putOp('a', 'x'.repeat(300 * kiB)), operator)).toBe('NoSpace');
    expect((await statusAs(cluster)).errors.length).toBe(1);
  });
});

describe('a tenant that is not full', () => {
  it('raises no alarm while its versions are copied into packed rows', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster({ settings: { quotaBytes } });
    for (let n = 0; n < 40; n += 1)
      expect(await outcomeOf(cluster, putOp(`f${n}`, value))).toBe('response');
    await cluster.world.pass(1_000);
    cluster.stopAll();
    rewriteAsRows(cluster.sql(1));
    cluster.yieldMs = 100;
    const isPacked = () => StateMachine.open(cluster.sql(1)).isPacked;
    let most = 0;
    while (!isPacked()) {
      expect(await outcomeOf(cluster, putOp('a', 'x'.repeat(1_000)))).toBe('response');
      most = Math.max(most, Number((await status(cluster, 1)).dbSizeInUse));
    }
    expect(most).toBeGreaterThan(quotaBytes);
  });

  it('raises no alarm while its leader clears the state that a snapshot has replaced', {
    tags: 'long',
  }, async () => {
    const storage = { keptEntries: 16, keptBytes: 50_000, entriesPerCheck: 4 };
    const preferredSlots = [1];
    const settings = { quotaBytes };
    const cluster = await startCluster({
      settings,
      preferredPlaces: preferredSlots,
      tuning: { storage },
    });
    const keys = Array.from({ length: 3_000 }, (_, n) => `f${n}`);
    await cluster.world.settle(
      Promise.all(keys.map((key) => cluster.request(1, putOp(key, 'x'.repeat(70))))),
    );
    cluster.drop = ({ from, to }) => from !== 0 && (from === 1 || to === 1);
    for (let n = 0; n < 60; n += 1)
      await sendUntilServed(cluster, putOp('a', 'x'.repeat(1_000)), [2, 3]);
    await cluster.world.pass(20_000);
    cluster.drop = () => false;
    cluster.stop(1);
    const isClearing = () => StateMachine.open(cluster.sql(1)).clearPending();
    cluster.yieldMs = 10;
    await sendUntilServed(cluster, putOp('a', '1'), [2, 3]);
    for (let ms = 0; ms < 2_000 && !isClearing(); ms += 5) await cluster.world.pass(5);
    cluster.yieldMs = 30_000;
    await cluster.world.pass(20_000);
    expect(cluster.leader()).toBe(1);
    expect((await status(cluster, 1)).dbSizeInUse).toBeGreaterThan(quotaBytes);
    expect(await outcomeOf(cluster, putOp('a', '2'))).toBe('response');
    expect(isClearing()).toBe(true);
  });
});

async function statusAs(cluster: Cluster) {
  const query = { case: 'status' as const, value: {} };
  const op = { case: 'maintenance' as const, value: create(MaintenanceQuerySchema, { query }) };
  const reply = await cluster.world.settle(cluster.request(1, op, { operator: true }));
  return fromBinary(StatusResponseSchema, responseOf(reply));
}

it('a deposed leader does not refuse writes for an alarm that has since been cleared', async () => {
  const cluster = await startCluster();
  expect(await outcomeOf(cluster, command(raise(AlarmType.NOSPACE, 5n)))).toBe('response');
  await cluster.world.pass(1_000);
  cluster.drop = ({ from, to }) => from === 1 || (to === 1 && from > 0);
  const cleared = command(clear(AlarmType.NOSPACE, 5n));
  let result = '';
  for (let n = 0; n < 10 && result !== 'response'; n += 1) {
    result = await outcomeOf(cluster, cleared, { suspectTerm: 0n }, 2);
    if (result !== 'response') await cluster.world.pass(200);
  }
  expect(result).toBe('response');
  expect(cluster.status(1).role).toBe('leader');
  expect(await outcomeOf(cluster, putOp('a', '2'))).not.toBe('NoSpace');
});

it('an alarm that a client raises refuses writes before they reach the log, until it is cleared', async () => {
  const cluster = await startCluster();
  expect(await outcomeOf(cluster, command(raise(AlarmType.CORRUPT, 5n)))).toBe('response');
  expect(await outcomeOf(cluster, grantOp(7n, 60))).toBe('Corrupt');
  const { lastIndex } = cluster.status(1);
  for (const op of [putOp('a', '2'), compactOp(2, false), revokeOp(7n), deleteOp()])
    expect(await outcomeOf(cluster, op)).toBe('Corrupt');
  expect(cluster.status(1).lastIndex).toBe(lastIndex);
  expect(await outcomeOf(cluster, command(clear(AlarmType.CORRUPT, 5n)))).toBe('response');
  expect(await outcomeOf(cluster, putOp('a', '2'))).toBe('response');
});
