// @module-tag long
/**
 * At the platform's size limit, SQLite refuses every statement that needs a page, even a delete,
 * and the object restarts. The largest quota therefore leaves room for everything else that an
 * object stores.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { AlarmType } from '../../src/common/gen/maintenance_pb.js';
import type { MemberRequest } from '../../src/common/gen/member_pb.js';
import { DeleteRangeRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { maxQuotaBytes } from '../../src/common/protocol/limits.ts';
import { defaultLimits } from '../../src/node-do/storage/member-storage.ts';
import { clear } from '../kv/maintenance.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  compactOp,
  getOp,
  messageKinds,
  putOp,
  sendUntilServed,
  startCluster,
} from '../sim/support.ts';

/** The paid plan and the free plan, each with its quota from docs/reference/limits.md. */
const plans = [
  { objectBytes: 10e9, quotaBytes: maxQuotaBytes },
  { objectBytes: 1e9, quotaBytes: 209_715_200 },
];

/** The page size in test/support/node-sql.ts. */
const pageBytes = 512;

const everything = {
  key: new TextEncoder().encode('f'),
  rangeEnd: new TextEncoder().encode('g'),
};

function deleteOp(): MemberRequest['op'] {
  const value = create(DeleteRangeRequestSchema, everything);
  const command = create(CommandSchema, { op: { case: 'deleteRange', value } });
  return { case: 'command', value: toBinary(CommandSchema, command) };
}

async function outcomeOf(cluster: Cluster, op: MemberRequest['op']): Promise<string> {
  const { outcome } = await cluster.world.settle(cluster.request(1, op));
  return outcome.case === 'failure' ? outcome.value.error : (outcome.case ?? 'nothing');
}

async function fill(cluster: Cluster): Promise<void> {
  let result = 'response';
  for (let n = 0; result === 'response'; n += 1)
    result = await outcomeOf(cluster, putOp(`f${n}`, 'x'.repeat(2_000)));
  expect(result).toBe('NoSpace');
}

async function makeRoom(cluster: Cluster): Promise<void> {
  const { memberId, revision } = cluster.status(1);
  const alarm = clear(AlarmType.NOSPACE, BigInt(memberId ?? 0));
  for (const op of [
    deleteOp(),
    compactOp(revision + 1, true),
    { case: 'command', value: alarm } as const,
  ])
    expect(await outcomeOf(cluster, op)).toBe('response');
}

it.each(plans)('a full tenant can delete with a quota of $quotaBytes bytes', async (plan) => {
  const scale = 1_048_576 / plan.quotaBytes;
  const logBytes = scale * defaultLimits.leadersLogBytesMax;
  const storage = {
    leadersLogBytesMax: logBytes,
    logAfterSnapshotMax: logBytes / 2,
    keptBytes: logBytes / 8,
    entriesPerCheck: 1,
  };
  const settings = { quotaBytes: scale * plan.quotaBytes };
  const cluster = await startCluster({ settings, preferredPlaces: [1], tuning: { storage } });
  const pages = Math.floor((scale * plan.objectBytes) / pageBytes);
  for (const slot of [1, 2, 3]) cluster.sql(slot).run(`PRAGMA max_page_count = ${pages}`);
  await fill(cluster);
  await cluster.world.pass(1_000);

  // Slot 3 is full, and receives another full state beside its own.
  cluster.drop = ({ from, to }) => from === 3 || to === 3;
  await makeRoom(cluster);
  await cluster.world.pass(15_000);
  await fill(cluster);
  cluster.traffic.length = 0;
  cluster.drop = () => false;
  await sendUntilServed(cluster, getOp('a'));
  await cluster.world.pass(60_000);
  expect(messageKinds(cluster.traffic)).toContain('1>3 snapshot');
  expect(cluster.status(3).revision).toBe(cluster.status(1).revision);

  await makeRoom(cluster);
  expect(await outcomeOf(cluster, putOp('f', 'x'))).toBe('response');
  expect(cluster.aborts).toEqual([]);
});
