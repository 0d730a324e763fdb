/** One wrong clock among self-hosted nodes, together with a second fault or a correction (consensus rule 21). */
import { create, fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { BackupOpenSchema } from '../../src/common/gen/backup_pb.js';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { snapshotAgeMaxMs } from '../../src/node-do/storage/snapshot-ids.ts';
import { bytes, put as putCommand } from '../kv/support.ts';
import type { Cluster, ClusterOptions } from '../sim/cluster.ts';
import {
  getOp,
  grant,
  hasLease,
  keepAlive,
  keepAliveOp,
  machineAt,
  put,
  putOp,
  responseOf,
  sendUntilServed,
  startCluster,
  timeUntilExpiry,
} from '../sim/support.ts';

const weekMs = 7 * 86_400_000;

async function start(options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = await startCluster({ tellsClockSet: true, ...options });
  // Virtual time starts near zero, and a slow clock must not be negative.
  await cluster.world.pass(2 * weekMs);
  await put(cluster, 1, 'a', '1');
  return cluster;
}

const send = (cluster: Cluster, value: Uint8Array) =>
  cluster.world.settle(cluster.request(1, { case: 'command', value }, { operator: true }));

function cutOffThird(cluster: Cluster): void {
  cluster.refuse = ({ from, to }) => from === 3 || to === 3;
}

describe('an ordinary lease', () => {
  it('that a slow leader has granted survives the correction', async () => {
    const cluster = await start();
    // This expiry makes the leader verify its clock.
    await grant(cluster, 1, 2n, 2);
    await cluster.world.pass(4_000);
    cutOffThird(cluster);
    cluster.skew(1, -weekMs);
    await grant(cluster, 1, 1n, 60);
    await cluster.world.pass(1_000);
    cluster.skew(1, 0);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(5_000);
    expect(hasLease(cluster, 1, 1n)).toBe(true);
  });

  it('makes a wrong leader notice its clock at a keep-alive', async () => {
    const cluster = await start();
    await grant(cluster, 1, 1n, 60);
    cluster.skew(1, -weekMs);
    cluster.stop(1);
    await sendUntilServed(cluster, keepAliveOp(1n));
    await cluster.world.pass(1_000);
    expect(cluster.leader()).not.toBe(1);
  });

  it('expires after a fast leader is corrected', async () => {
    const cluster = await start();
    await grant(cluster, 1, 1n, 10);
    await grant(cluster, 1, 2n, 10);
    cutOffThird(cluster);
    cluster.skew(1, weekMs);
    await keepAlive(cluster, 1, 1n, 2n);
    await cluster.world.pass(1_000);
    cluster.skew(1, 0);
    for (let count = 0; count < 8; count += 1) {
      await keepAlive(cluster, 1, 2n);
      await cluster.world.pass(3_000);
    }
    expect([hasLease(cluster, 1, 1n), hasLease(cluster, 1, 2n)]).toEqual([false, true]);
  });

  it('expires on a node that was started with a fast clock', async () => {
    const cluster = await start();
    await grant(cluster, 1, 1n, 10);
    cluster.settings = { ...cluster.settings, servingSince: cluster.now(1) + weekMs };
    cluster.stopAll();
    await put(cluster, 1, 'a', '2');
    expect(await timeUntilExpiry(cluster, 1, 1n, 30_000)).toBeLessThan(30_000);
  });
});

it('an abandoned backup that a fast clock has dated does not hold space for ever', async () => {
  const cluster = await start();
  cluster.skew(1, weekMs);
  const open = { case: 'backupOpen', value: create(BackupOpenSchema) } as const;
  responseOf(await cluster.world.settle(cluster.request(1, open, { operator: true })));
  expect(machineAt(cluster, 1).hasOpenSnapshot).toBe(true);
  cluster.stop(1);
  cluster.skew(1, 0);
  await cluster.world.pass(2 * snapshotAgeMaxMs);
  await sendUntilServed(cluster, putOp('a', '2'));
  await cluster.world.pass(1_000);
  expect(machineAt(cluster, 1).hasOpenSnapshot).toBe(false);
});

describe('without a majority of clocks', () => {
  it('a write does not hide the times of other revisions', async () => {
    const cluster = await start();
    const written: [timeMs: number, revision: number][] = [];
    const write = async () => {
      const revision = await put(cluster, 1, 'a', '2');
      written.push([cluster.now(2), revision]);
      await cluster.world.pass(11_000);
    };
    for (let count = 0; count < 4; count += 1) await write();
    cutOffThird(cluster);
    cluster.skew(1, weekMs);
    for (let count = 0; count < 5; count += 1) await put(cluster, 1, 'a', '3');
    const machine = () => machineAt(cluster, 1);
    expect(machine().revisionAt(cluster.now(2) - 5_000)).toMatchObject({ error: 'TimeUnknown' });
    cluster.skew(1, 0);
    await cluster.world.pass(1_000);
    for (let count = 0; count < 3; count += 1) await write();
    // The first revision without a time may have followed the fourth at once.
    for (const [timeMs, revision] of written.toSpliced(3, 1))
      expect(machine().revisionAt(timeMs)).toEqual({ ok: true, response: revision });
  });

  it('a revert that lacks room does not compact the revision to revert to', async () => {
    const cluster = await start({ settings: { quotaBytes: 512 * 1_024 } });
    const revision = await put(cluster, 1, 'k', 'x'.repeat(300_000));
    await put(cluster, 1, 'k', '1');
    cutOffThird(cluster);
    cluster.skew(1, weekMs);
    const value = { key: bytes('k'), revision: BigInt(revision) };
    await send(cluster, encodeCommand({ case: 'revert', value }));
    expect(machineAt(cluster, 1).revisionError(revision)).toBeNull();
  });

  describe.each([-weekMs, weekMs])('and a leader that is off by %i ms', (ms) => {
    const inner = putCommand({ key: bytes('k'), prevKv: true });
    const command = fromBinary(CommandSchema, inner);
    const hash = new Uint8Array(16);
    /** The router runs on the leader's node. */
    async function sendOnce(cluster: Cluster) {
      const value = { keyHash: hash, requestHash: hash, timeMs: BigInt(cluster.now(1)), command };
      return responseOf(await send(cluster, encodeCommand({ case: 'once', value })));
    }

    it.each([
      [0, ms],
      [ms, 0],
    ])('a retry is applied once (%i, then %i)', async (firstMs, secondMs) => {
      const cluster = await start();
      cutOffThird(cluster);
      cluster.skew(1, firstMs);
      const first = await sendOnce(cluster);
      cluster.skew(1, secondMs);
      await cluster.world.pass(1_000);
      expect(await sendOnce(cluster)).toEqual(first);
    });
  });
});

it("a recovery does not record the survivor's time", async () => {
  const cluster = await start();
  cluster.refuse = ({ from, to }) => from !== to;
  cluster.skew(2, weekMs);
  const { groupId } = cluster.status(2);
  await cluster.world.settle(cluster.instance(2).member.recovery.recover(groupId ?? ''));
  expect(cluster.status(2).voters).toEqual([2]);
  expect(machineAt(cluster, 2).latestTime).toBeLessThanOrEqual(cluster.world.now);
});

describe('a sole voter', () => {
  const session = encodeCommand({ case: 'ttlPut', value: { key: bytes('s'), ttlMs: 60_000n } });
  const inSilence = async (isRecovered: boolean) =>
    isRecovered ? false : Promise.reject(new Error('no node responds'));

  it.each([
    ['ClockUnconfirmed', inSilence],
    ['ClocksDisagree', async () => true],
  ])('refuses only deadlines, with %s', async (error, isClockWrong) => {
    const cluster = await start({ size: 1 });
    responseOf(await send(cluster, session));
    cluster.overrides = () => ({ isClockWrong });
    cluster.stopAll();
    const read = await cluster.world.settle(cluster.request(1, getOp('s')));
    for (const { outcome } of [read, await send(cluster, session)])
      expect(outcome.value).toMatchObject({ error });
    await put(cluster, 1, 'a', '2');
  });

  it('trusts its clock after a recovery, although no node responds', async () => {
    const cluster = await start();
    cluster.overrides = () => ({ isClockWrong: inSilence });
    cluster.stopAll();
    cluster.refuse = ({ to }) => to !== 1;
    const { groupId } = cluster.status(1);
    await cluster.world.settle(cluster.instance(1).member.recovery.recover(groupId ?? ''));
    expect((await send(cluster, session)).outcome.case).toBe('response');
  });
});
