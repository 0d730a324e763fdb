/** When a member reports changes and problems to the registry. */
import { expect, test } from 'vitest';
import { AlarmType } from '../../src/common/gen/maintenance_pb.js';
import type { TenantUsage } from '../../src/common/reports/usage.ts';
import { newCounters } from '../../src/node-do/counters.ts';
import { AlarmScheduler } from '../../src/node-do/upkeep/alarms.ts';
import { UsageReports } from '../../src/node-do/upkeep/usage.ts';

function member(role: string, name: string | null = 'acme') {
  const sentReports: TenantUsage[] = [];
  let now = 1_000_000;
  const counters = newCounters();
  const configuration = { voters: [], outgoing: [], learners: [] };
  const core = {
    role,
    term: 1,
    commitIndex: 7,
    termAt: () => 1,
    isSuspecting: false,
    isConfigurationSettled: true,
    leader: null,
    confirmations: 0,
    silentFollowers: () => [],
    configuration,
  };
  const settings = { current: name && { name } };
  const changes = { revision: 5, recordChanges: 0, leaseChanges: 0 };
  const machine = { ...changes, isUsed: true, settings, alarms: { raised: [] } };
  const platform = {
    tenant: 'acme',
    sql: { first: () => undefined },
    databaseBytes: () => 1,
    quotaBytes: 1_000,
    now: () => now,
    wallTime: () => now,
    settings: { backupEveryMs: 3_600_000 },
    reportUsage: async (usage: TenantUsage) => sentReports.push(usage) > 0,
  };
  const group = {
    core,
    machine,
    counters,
    meter: { hasNews: false, nightlyAt: null },
    tokenUse: { changes: 0, report: {} },
    scheduled: { problems: [] },
    stateBytes: 1,
    isIdle: false,
    isStopped: true,
  };
  const reports = new UsageReports(platform as never, group as never);
  const after = async (ms: number) => {
    now += ms;
    reports.afterTurn();
    // The registry accepts the report.
    await Promise.resolve();
    return sentReports.at(-1);
  };
  return { after, core, counters, machine, platform, sentReports };
}

test('a member reports when it has had no leader for 10 seconds, and when it has one again', async () => {
  const { after, core, sentReports } = member('follower');
  await after(1_000);
  core.role = 'preCandidate';
  await after(1_000);
  await after(9_000);
  expect(sentReports).toEqual([]);
  expect(await after(1_500)).toMatchObject({ name: 'acme', isLeaderless: true });
  await after(60_000);
  expect(sentReports).toHaveLength(1);
  core.role = 'follower';
  expect(await after(1)).toHaveProperty('isLeaderless');
  core.confirmations += 1;
  expect(await after(1)).not.toHaveProperty('isLeaderless');
  await after(60_000);
  expect(sentReports).toHaveLength(2);
});

test("a member reports that one request's search has expired", async () => {
  const { after, core } = member('follower');
  core.isSuspecting = true;
  await after(1);
  core.isSuspecting = false;
  expect(await after(10_000)).toMatchObject({ isLeaderless: true });
});

test('a leader that never becomes idle reports an alarm within 30 seconds', async () => {
  const { after, machine } = member('leader');
  await after(1);
  Object.assign(machine, { recordChanges: 1, alarms: { raised: [{ alarm: AlarmType.NOSPACE }] } });
  expect(await after(30_000)).toMatchObject({ alarms: ['NOSPACE'] });
});

test('a recovery does not overtake the report of its problem', async () => {
  const { after, core, platform, sentReports } = member('follower');
  const { reportUsage } = platform;
  const delay = Promise.withResolvers<void>();
  platform.reportUsage = (usage) =>
    usage.isLeaderless ? delay.promise.then(() => reportUsage(usage)) : reportUsage(usage);
  core.role = 'preCandidate';
  await after(1);
  await after(10_000);
  Object.assign(core, { role: 'follower', confirmations: 1 });
  await after(1);
  delay.resolve();
  await expect
    .poll(() => sentReports.map((usage) => usage.isLeaderless))
    .toEqual([true, undefined]);
});

test('a leader reports rate limiting at once, and its end an hour after the last refusal', async () => {
  const { after, counters, sentReports } = member('leader');
  counters.limited = 3;
  expect(await after(1)).toMatchObject({ isLimited: true });
  counters.limited = 4;
  await after(3_000_000);
  await after(3_000_000);
  expect(sentReports).toHaveLength(2);
  expect(await after(700_000)).not.toHaveProperty('isLimited');
});

test.each(['recordChanges', 'leaseChanges'] as const)(
  '%s alone cause a report',
  async (changes) => {
    const { after, machine, sentReports } = member('leader');
    await after(1);
    await after(3_600_000);
    expect(sentReports).toHaveLength(1);
    machine[changes] += 1;
    await after(1);
    expect(sentReports).toHaveLength(2);
  },
);

test('an implicit tenant reports once it holds data, and then its changes once an hour', async () => {
  const { after, machine, sentReports } = member('leader', null);
  machine.isUsed = false;
  expect(await after(1)).toBeUndefined();
  machine.isUsed = true;
  machine.revision += 1;
  expect(await after(1)).toMatchObject({ name: 'acme', revision: 6 });
  machine.revision += 1;
  await after(3_599_999);
  expect(sentReports).toHaveLength(1);
  machine.revision += 1;
  expect(await after(1)).toMatchObject({ revision: 8 });
});

test('a nightly report does not postpone the alarm of leases that are still being loaded', () => {
  const alarms: unknown[] = [];
  const platform = { now: () => 0, wallTime: () => 0, setAlarm: (at: unknown) => alarms.push(at) };
  const plan = { repairAt: 0, repairMs: 0, watchAt: 0, watchMs: 0 };
  const loading = { isIdle: false, needsRepair: false, hasHeldBack: false, readsLeases: true };
  new AlarmScheduler(platform as never, plan, null).arrange({
    ...loading,
    leaseEndsAt: null,
    nextCheckAt: 86_400_000,
  });
  expect(alarms).toEqual([60_000]);
});
