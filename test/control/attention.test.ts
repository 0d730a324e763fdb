// @module-tag long
/**
 * Each reason reaches the webhook and the list, survives restarts and evictions, and clears after its repair.
 * The deployment simulation covers lost members (test/sim/deployment/alerts.ts).
 */
import { afterEach, expect } from 'vitest';
import type { Reason } from '../../src/control/rows/alerts.ts';
import { restartProcess } from '../sim/damage.ts';
import { OperatorView } from '../sim/deployment/operator-view.ts';
import { type Block, runningMemberOf } from '../sim/deployment/sites.ts';
import { hour, minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import { type Operator, scenario } from './operator.ts';

afterEach(restoreClock);

const write = (run: Operator) => run.send('PUT', '/t/acme/v1/kv/k', 1);
const patch = (run: Operator, body: object) => run.ok('PATCH', '/admin/tenants/acme', body);
const setAlarm = (run: Operator, action: string, alarm: string) =>
  run.ok('POST', '/t/acme/v3/maintenance/alarm', { action, alarm, memberID: '1' });

function restartAll({ fleet }: Operator): void {
  for (const group of fleet.groups.values())
    for (const slot of group.slots) restartProcess(group, slot);
}

function block({ fleet }: Operator, affects: Block['affects']): void {
  fleet.blocks.add({ how: 'refuse', affects });
}

function withAcme(title: string, work: (run: Operator, view: OperatorView) => Promise<void>) {
  scenario(title, { nodes: 0, vars: { MEMBERS: '1', REPLACE_AFTER: 'off' } }, async (run) => {
    const view = new OperatorView(run);
    restartAll(run);
    await run.create('acme', {
      regions: ['weur', 'eeur', 'enam'],
      size: 3,
      quota_bytes: 2 ** 21,
      history: 'all',
    });
    await run.fleet.sleep(minute);
    await work(run, view);
  });
}

async function fillTo(run: Operator, share: number): Promise<void> {
  const used = () => (run.fleet.group('acme').status(1, true).metrics?.stateBytes ?? 0) / 2 ** 21;
  while (used() < share) {
    const value = 'x'.repeat(Math.max(20_000, (share - used()) * 2 ** 19));
    await run.ok('PUT', `/t/acme/v1/kv/${run.uniqueNumber()}`, value);
    await run.fleet.sleep(2_000);
  }
}

type Step = (run: Operator) => Promise<unknown>;

const problems: [Reason, cause: Step, repair: Step][] = [
  [
    'nearly-full',
    async (run) => {
      await fillTo(run, 0.86);
      // The next write is reported, and the size grows by less than 10% after that.
      await run.fleet.sleep(hour);
      await patch(run, { requests_per_second: 1_000 });
      await fillTo(run, 0.91);
    },
    (run) => patch(run, { quota_bytes: 2 ** 22 }),
  ],
  [
    'full',
    (run) => setAlarm(run, 'ACTIVATE', 'NOSPACE'),
    (run) => setAlarm(run, 'DEACTIVATE', 'NOSPACE'),
  ],
  [
    'corrupt',
    (run) => setAlarm(run, 'ACTIVATE', 'CORRUPT'),
    (run) => setAlarm(run, 'DEACTIVATE', 'CORRUPT'),
  ],
  [
    'members',
    async (run) => {
      const { members } = await run.ok('POST', '/t/acme/v3/cluster/member/list', {});
      await run.ok('POST', '/t/acme/v3/cluster/member/remove', { ID: members[2].ID });
    },
    (run) => patch(run, { size: 3 }),
  ],
  [
    'limited',
    async (run) => {
      await patch(run, { requests_per_second: 1 });
      for (let count = 0; count < 20; count += 1) await write(run);
    },
    (run) => run.fleet.sleep(hour).then(() => write(run)),
  ],
  [
    'unsaved',
    (run) => {
      run.fleet.bucket.before = (_, key) => {
        if (key.startsWith('acme')) throw new Error('access denied');
      };
      return run.ok('POST', '/admin/backups');
    },
    async ({ fleet }) => {
      fleet.bucket.before = () => {};
    },
  ],
  [
    'token-expiring',
    async (run) => {
      const { token } = await run.ok('POST', '/t/acme/v1/tokens', { scope: 'read', ttl: '5d' });
      await run.send('GET', '/t/acme/v1/kv/k', undefined, { token });
    },
    (run) => run.fleet.sleep(100 * hour).then(() => write(run)),
  ],
  [
    'region-risk',
    (run) => patch(run, { regions: ['weur', 'weur', 'enam'] }),
    (run) => patch(run, { regions: ['weur', 'eeur', 'enam'] }),
  ],
];

for (const [reason, cause, repair] of problems)
  withAcme(`${reason} causes one alert and one recovery`, async (run, view) => {
    const { fleet } = run;
    await cause(run);
    await fleet.sleep(3 * minute);
    for (const stop of [() => fleet.group('acme').evictIdle(), () => restartAll(run)]) {
      await view.require('acme', reason);
      stop();
      await write(run);
      await fleet.sleep(minute);
    }
    await view.require('acme', reason);
    await repair(run);
    await fleet.sleep(10 * minute);
    await view.require('acme', 'healthy');
    expect(view.alertsOf('acme')).toEqual([[reason], []]);
  });

withAcme('an unfinished change is listed, but sends no alert', async (run, view) => {
  block(run, (id) => id === 'acme');
  await run.send('PATCH', '/admin/tenants/acme', { requests_per_second: 1_000 });
  restartAll(run);
  await run.fleet.sleep(3 * minute);
  expect(await view.listed('acme')).toEqual(['unfinished']);
  run.fleet.blocks.clear();
  await run.fleet.sleep(10 * minute);
  expect([await view.listed('acme'), view.alertsOf('acme')]).toEqual([[], []]);
});

function cutOffFollower(run: Operator): void {
  block(run, (id, from, to) => id === 'acme' && from.slot > 0 && [from.slot, to.slot].includes(3));
}

withAcme(
  'an idle tenant is healthy again once its member is back, and then sleeps',
  async (run, view) => {
    const group = run.fleet.group('acme');
    cutOffFollower(run);
    for (const _ of [1, 2]) await write(run).then(() => run.fleet.sleep(15_000));
    group.evictIdle();
    run.fleet.blocks.clear();
    await run.fleet.sleep(2 * minute);
    expect(view.alertsOf('acme')).toEqual([['silent-member'], []]);
    await write(run).then(() => run.fleet.sleep(1_000));
    const { fired } = group.alarms(1);
    await run.fleet.sleep(3 * hour);
    expect(group.alarms(1).fired).toBe(fired);
  },
);

for (const alarms of [0, 1])
  withAcme(
    `a missed write arrives if the leader restarts after ${alarms} repair alarms`,
    async (run) => {
      const group = run.fleet.group('acme');
      cutOffFollower(run);
      const { revision } = await write(run);
      if (alarms > 0)
        await run.fleet.sleep(30_000).then(() => run.fleet.sleep(group.alarmIn(1) ?? 0));
      await run.fleet.sleep(500);
      restartProcess(group, 1);
      run.fleet.blocks.clear();
      await run.fleet.sleep(2 * minute);
      expect(group.status(3).revision).toBe(revision);
    },
  );

withAcme(
  'a member that was cut off from everything reports no missing leader later',
  async (run, view) => {
    const group = run.fleet.group('acme');
    block(run, (_, from, to) => (from.site === 3) !== (to.site === 3));
    void runningMemberOf(group.instance(3))?.findLeader(0, 0);
    await run.fleet.sleep(2 * minute);
    while (group.awakeCount > 0) await run.fleet.sleep(20_000);
    expect(String(group.sql(3).first('SELECT report FROM last_report'))).toContain('isLeaderless');
    run.fleet.blocks.clear();
    await run.fleet.sleep(20 * minute);
    expect(view.alertsOf('acme')).toEqual([]);
  },
);

for (const [role, slot] of [
  ['leader', 1],
  ['follower', 3],
] as const)
  withAcme(`a cut-off ${role} causes no-leader only once the others fail`, async (run, view) => {
    const group = run.fleet.group('acme');
    block(
      run,
      (id, from, to) => id === 'acme' && from.slot > 0 && [from.slot, to.slot].includes(slot),
    );
    for (const _ of [1, 2]) {
      await write(run);
      void runningMemberOf(group.instance(slot))?.findLeader(0, 0);
      await run.fleet.sleep(minute);
    }
    expect(String(group.sql(slot).first('SELECT report FROM last_report'))).toContain(
      'isLeaderless',
    );
    expect(view.alertsOf('acme')).toEqual([['silent-member']]);
    block(run, (id, _, to) => id === 'acme' && to.slot !== slot);
    await run.fleet.sleep(5 * minute);
    await view.require('acme', 'no-leader');
  });

withAcme(
  'a quorum returns in a new term, whose leader reports the missing member',
  async (run, view) => {
    const group = run.fleet.group('acme');
    const { term } = group.status(1);
    const down = [3, 2];
    block(
      run,
      (id, from, to) => id === 'acme' && (down.includes(from.slot) || down.includes(to.slot)),
    );
    await write(run).then(() => run.fleet.sleep(minute));
    await view.require('acme', 'no-leader');
    down.pop();
    await write(run).then(() => run.fleet.sleep(minute));
    expect(group.status(1).term).toBeGreaterThan(term);
    expect(view.alertsOf('acme').at(-1)).toEqual(['silent-member']);
  },
);

withAcme('a restore in place sends the recovery', async (run, view) => {
  await run.ok('POST', '/admin/backups');
  await run.fleet.sleep(minute);
  const [backup] = run.fleet.bucket.names('acme/');
  await setAlarm(run, 'ACTIVATE', 'NOSPACE');
  await run.fleet.sleep(minute);
  await run.ok('POST', '/admin/tenants/acme/restore', { backup, replace: true });
  await write(run).then(() => run.fleet.sleep(minute));
  expect(view.alertsOf('acme')).toEqual([['full'], []]);
});
