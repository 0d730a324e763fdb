/** Safeguards of scheduled calls that matter only in rare situations (src/node-do/scheduled/README.md). */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import { expect, test } from 'vitest';
import { IncrementsSchema } from '../../../src/common/gen/increment_pb.js';
import { type CallStepSchema, CallStepsSchema } from '../../../src/common/gen/schedule_pb.js';
import { encodeCommand } from '../../../src/node-do/commands.ts';
import type { Platform } from '../../../src/node-do/platform.ts';
import { Application, sendAll } from '../../control/calls.ts';
import { runningMemberOf } from '../../sim/deployment/sites.ts';
import type { VirtualTenant } from '../transaction/virtual.ts';
import {
  hour,
  leaderOf,
  lose,
  minute,
  notify,
  other,
  release,
  runsOf,
  second,
  state,
  withCalls,
} from './kit.ts';

type Action = NonNullable<MessageInitShape<typeof CallStepSchema>['action']>;

function restartWith(tenant: VirtualTenant, platform: Partial<Platform>): void {
  tenant.members.overrides = () => platform;
  tenant.restart();
}

async function keepWriting(tenant: VirtualTenant, ms: number): Promise<void> {
  for (const untilMs = Date.now() + ms; Date.now() < untilMs; await tenant.sleep(second))
    await tenant.db.put('busy', 1);
}

withCalls('rule 27: a late step of another leader changes no run', async (tenant) => {
  await tenant.db.transaction((tx) => tx.schedule(release, 'a', { id: 'a', after: '1h' }));
  const leader = runningMemberOf(tenant.members.instance(leaderOf(tenant)));
  if (!leader) throw new Error('there is no leader');
  const id = { function: 'release', id: 'a' };
  const { calls } = leader.machine;
  const { version = 0, call } = calls.find(id) ?? {};
  const begin = (token: string, version: number): Action => {
    const run = { token, key: call?.key ?? '', untilMs: Date.now() + hour };
    return { case: 'begin', value: { version, run } };
  };
  const end = (token: string): Action => ({ case: 'end', value: { token } });
  const tokenAfter = async (action: Action, isProcedure = false) => {
    const steps = [{ ...id, action }];
    const command = isProcedure
      ? { case: 'schedule' as const, value: create(IncrementsSchema, { txn: {}, calls: steps }) }
      : { case: 'runs' as const, value: create(CallStepsSchema, { steps }) };
    const outcome = await leader.propose(encodeCommand(command), Infinity);
    return outcome.type === 'applied' && outcome.result.ok ? calls.runOf(id)?.token : 'refused';
  };
  expect(await tokenAfter(begin('outdated', version - 1))).toBe(undefined);
  expect(await tokenAfter(begin('first', version))).toBe('first');
  expect(await tokenAfter(begin('second', calls.find(id)?.version ?? 0))).toBe('first');
  expect(await tokenAfter(end('second'))).toBe('first');
  expect(await tokenAfter(end('second'), true)).toBe('refused');
  expect(await tokenAfter(end('first'), true)).toBe(undefined);

  await tenant.db.transaction((tx) => tx.schedule(release, 'a', { id: 'a', after: '1h' }));
  await tenant.request('PATCH', '/admin/tenants/default', { state: 'suspended' });
  expect(await tokenAfter(begin('closed', calls.find(id)?.version ?? 0))).toBe(undefined);
});

withCalls('rule 27: a leader without a quorum starts no task', async (tenant) => {
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', after: '1s' }));
  tenant.members.drop = () => true;
  await tenant.sleep(minute);
  expect(state.runs).toEqual([]);
});

withCalls('rule 27: a suspended tenant sleeps, and catches up when it opens', async (tenant) => {
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', after: '1m' }));
  await tenant.request('PATCH', '/admin/tenants/default', { state: 'suspended' });
  await tenant.sleep(second);
  const { commitIndex } = tenant.members.status(1);
  await tenant.sleep(hour);
  expect([state.runs, tenant.members.status(1).commitIndex]).toEqual([[], commitIndex]);
  await tenant.request('PATCH', '/admin/tenants/default', { state: 'active' });
  await tenant.sleep(second);
  expect(state.runs).toMatchObject([{ attempt: 1 }]);
});

withCalls('a leader whose clock is ahead runs no call early', async (tenant) => {
  restartWith(tenant, { hasOwnClock: true });
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', after: '1h' }));
  await tenant.sleep(minute);
  // No two clocks agree, so the leader has nobody to transfer its leadership to.
  const leader = leaderOf(tenant);
  tenant.members.skew((leader % 3) + 1, -minute);
  tenant.members.skew(leader, 2 * hour);
  tenant.members.fireAlarm(leader);
  await tenant.sleep(minute);
  expect(state.runs).toEqual([]);
});

withCalls('a postponed procedure runs although writes keep arriving', async (tenant) => {
  const { db, members } = tenant;
  const { quotaBytes } = members.settings;
  await db.transaction((tx) => tx.schedule(release, 'a', { after: '10s' }));
  tenant.restart({ quotaBytes: 1 });
  await tenant.sleep(11 * second);
  expect(await db.get('done/a')).toBeNull();
  Object.assign(members.settings, { quotaBytes });
  await keepWriting(tenant, 10 * second);
  expect(await tenant.numberAt('done/a')).toBe(1);
});

withCalls('a full tenant backs off, and runs its calls once it has room', async (tenant) => {
  const { db, members } = tenant;
  const { quotaBytes } = members.settings;
  await db.transaction((tx) => tx.schedule(release, 'a', { after: '1m' }));
  tenant.restart({ quotaBytes: 1 });
  // Each new instance has forgotten the attempts of the last one.
  for (const untilMs = Date.now() + hour; Date.now() < untilMs; members.evictIdle())
    await tenant.sleep(10 * second);
  expect(members.status(1).commitIndex).toBeLessThan(50);
  Object.assign(members.settings, { quotaBytes });
  await keepWriting(tenant, 10 * second);
  expect(await tenant.numberAt('done/a')).toBe(1);
});

withCalls('rule 27: an overdue call does not delay the check for another', async (tenant) => {
  const { db, members } = tenant;
  const atMs = Date.now() + 3 * hour;
  await db.transaction((tx) => {
    tx.schedule(other, 'unlisted', { after: '1m' });
    tx.schedule(notify, 'a', { id: 'a', at: atMs });
  });
  const { functionOf } = members;
  members.functionOf = (at, name) => (name === 'other' ? undefined : functionOf(at, name));
  await tenant.sleep(atMs - second - Date.now());
  lose(tenant, leaderOf(tenant));
  await tenant.sleep(15 * second);
  expect(runsOf('a')).toHaveLength(1);
});

withCalls('rule 27: a clone runs no call', async (tenant) => {
  await tenant.db.transaction((tx) => tx.schedule(release, 'a', { id: 'a', after: '1m' }));
  const { json } =
    (await tenant.request('POST', '/admin/tenants/default/clone', { as: 'copy' })) ?? {};
  tenant.group(json.id).functionOf = tenant.members.functionOf;
  await tenant.sleep(hour);
  const clone = tenant.client({ tenant: 'copy' });
  expect([await tenant.numberAt('done/a'), await clone.get('done/a')]).toEqual([1, null]);
  expect(await clone.scheduled.get(release, 'a')).toMatchObject({ state: 'held' });
});

withCalls(
  'a leader that lacks the function leaves the outcome of a resend unknown',
  async (tenant) => {
    const { db, members } = tenant;
    await db.transaction((tx) => tx.schedule(release, 'first'));
    await tenant.sleep(second);
    // The first copy reaches only the leader's log. The router cannot know that, and resends the commit.
    const leader = leaderOf(tenant);
    members.drop = ({ from }) => from === leader;
    const sent = db.transaction((tx) => tx.schedule(release, 'a')).catch((error) => error);
    await tenant.sleep(20);
    members.functionOf = () => undefined;
    lose(tenant, leader);
    expect(await sent).toMatchObject({ code: 'bad-request', outcome: 'unknown' });
  },
);

test('rule 27: a restored tenant waits for the claims of the replaced group', async () => {
  const site = new Application();
  await site.must('PUT', '/admin/tenants/acme', {});
  await site.must('PUT', '/t/acme/v1/kv/a', 1);
  await site.schedule('acme', 'a', '1h');
  await site.backUp();
  const backup = site.bucket.names('acme/').findLast((name) => name.endsWith('.snapshot'));
  await site.world.pass(hour);
  await site.must('POST', '/admin/tenants/acme/restore', { backup, replace: true });
  await site.world.pass(30 * second);
  expect([site.sent.length, await site.must('GET', '/t/acme/v1/kv/marked')]).toEqual([1, 1]);
  await site.world.pass(minute);
  expect(site.sent).toHaveLength(2);
});

test('a procedure that runs again gives its tasks the same keys, except in a clone', async () => {
  const site = new Application();
  await site.must('PUT', '/admin/tenants/acme', {});
  await site.must('PUT', '/t/acme/v1/kv/a', 1);
  await site.withStore('acme', (db) =>
    db.transaction((tx) => tx.schedule(sendAll, undefined, { after: '1h' })),
  );
  await site.backUp();
  const backup = site.bucket.names('acme/').findLast((name) => name.endsWith('.snapshot'));
  await site.must('POST', '/admin/tenants/acme/clone', { as: 'copy' });
  const nextKeys = async () => {
    await site.world.pass(2 * hour);
    return site.keys.splice(0).sort();
  };
  const first = await nextKeys();
  expect(new Set(first).size).toBe(5);
  await site.must('POST', '/admin/tenants/acme/restore', { backup, replace: true });
  expect(await nextKeys()).toEqual(first);
  await site.must('POST', '/t/copy/v1/scheduled/resume');
  expect(new Set([...first, ...(await nextKeys())]).size).toBe(10);
});

test('an emptied tenant runs its first task at once', async () => {
  const site = new Application();
  await site.must('PUT', '/admin/tenants/acme', {});
  await site.must('PUT', '/t/acme/v1/kv/a', 1);
  await site.must('POST', '/admin/tenants/acme/replace', {});
  await site.schedule('acme', 'a', '1s');
  await site.world.pass(2 * second);
  expect(site.sent).toHaveLength(1);
});
