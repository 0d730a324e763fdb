/** The registry's own quota, and how its trouble becomes known. */

import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { AlarmRequest_AlarmAction, AlarmType } from '../../src/common/gen/maintenance_pb.js';
import { maxQuotaBytes } from '../../src/common/protocol/limits.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { configOf } from '../../src/common/settings/config.ts';
import { type ControlContext, commit, sendToRegistry } from '../../src/control/registry.ts';
import { dayOf } from '../../src/control/usage/daily.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { prepareWrite } from '../../src/group/prepare.ts';
import { registrySettings } from '../../src/node-do/settings.ts';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';

class SmallRegistry extends Deployment {
  readonly alerts: { text: string; data: { attention: string[] } }[] = [];
  readonly attempts: (string | null)[] = [];
  isPagerDown = false;

  constructor() {
    super(new Bucket(), { ALERT_URL: 'https://pager.example/', OPEN_TENANTS: 'true' });
    const fetch = async (_: string, { body, headers }: RequestInit) => {
      this.attempts.push(new Headers(headers).get('webhook-id'));
      if (this.isPagerDown) return new Response(null, { status: 500 });
      this.alerts.push(JSON.parse(String(body)));
      return new Response();
    };
    Object.assign(this.vars, { ALERTS: { fetch } });
    this.group('_system').settings = {
      ...registrySettings(configOf()),
      quotaBytes: 2 ** 21,
    };
  }

  get context(): ControlContext {
    const instance = this.group('_system').instance(1);
    instance.begin(0);
    return { env: this.envOf(instance), deadline: startDeadline(10_000, steadyMs()) };
  }

  writeUsage(id: string, bytes: number) {
    const put = [[`used/${id}`, JSON.stringify({ name: 'x'.repeat(bytes), days: [] })]] as const;
    return this.world.settle(commit(this.context, { unchanged: [], put, drop: [] }));
  }

  /** Lowers or raises the quota until this share of it is used. */
  async fillTo(share: number) {
    const registry = this.group('_system');
    const quotaBytes = Math.round((registry.status(1, true).metrics?.stateBytes ?? 0) / share);
    registry.settings = { ...registry.settings, quotaBytes };
    registry.stopAll();
    await this.reasons();
    await this.world.pass(2 * minute);
  }

  async reasons() {
    return (await this.must('GET', '/admin/tenants?attention=1')).built_in?.[0].attention;
  }

  async metrics() {
    const init = { headers: { authorization: 'Bearer secret' } };
    const response = await this.world.settle(this.fetch('/metrics?place=tenants', init));
    return new TextDecoder().decode(response?.body);
  }

  /** As the leader does in version 0.7.0. */
  raiseAlarm() {
    const value = {
      action: AlarmRequest_AlarmAction.ACTIVATE,
      alarm: AlarmType.NOSPACE,
      memberID: 2n ** 40n,
    };
    return this.world.settle(sendToRegistry(this.context, prepareWrite({ case: 'alarm', value })));
  }

  /** Returns the function that ends the failure. */
  failJobs(): () => void {
    const { jobRunner } = this;
    this.jobRunner = () => Promise.reject(new Error('the storage refuses writes'));
    return () => {
      this.jobRunner = jobRunner;
    };
  }
}

let site: SmallRegistry;
const alerted = () => site.alerts.map(({ data }) => data.attention);

beforeEach(async () => {
  vi.spyOn(console, 'error').mockImplementation(() => {});
  site = new SmallRegistry();
  await site.must('PUT', '/admin/tenants/acme');
});
afterEach(restoreClock);

test("the tenants' quota and retention do not reach the registry", () => {
  const settings = registrySettings(
    configOf({ QUOTA_BYTES: '1000', AUTO_COMPACTION_RETENTION: '30d' }),
  );
  expect(settings).toMatchObject({
    quotaBytes: maxQuotaBytes,
    autoCompaction: { mode: 'revision' },
  });
});

test('the registry drops history before it refuses a write', { tags: 'long' }, async () => {
  for (let count = 0; count < 60; count++) await site.writeUsage('busy', 100_000);
  await site.must('PUT', '/admin/tenants/late');
});

test('the registry keeps ten minutes of history, and then 1,000 revisions', {
  tags: 'long',
}, async () => {
  site.group('_system').settings = registrySettings(configOf());
  site.group('_system').stopAll();
  const compacted = async () => {
    await site.writeUsage('busy', 1);
    await site.world.pass(minute);
    return site.group('_system').status(1).compactRevision;
  };
  for (let count = 0; count < 1_200; count++) await site.writeUsage('busy', 1);
  expect(await compacted()).toBeLessThanOrEqual(0);
  await site.world.pass(10 * minute);
  expect(await compacted()).toBeGreaterThan(200);
});

test('the registry clears an alarm that an earlier release has raised', async () => {
  await site.raiseAlarm();
  await site.must('PUT', '/admin/tenants/late');
  expect(await site.reasons()).toBeUndefined();
});

test('a full registry still deletes tenants', { tags: 'long' }, async () => {
  site = new SmallRegistry();
  await site.must('PUT', '/admin/tenants/acme');
  await site.writeUsage('large', 1_000_000);
  await site.fillTo(2);
  expect((await site.call('PUT', '/admin/tenants/late')).status).toBe(507);
  await site.must('DELETE', '/admin/tenants/acme');
  expect((await site.call('DELETE', '/admin/tenants/acme?purge=1&id=acme')).status).toBe(204);
});

test('a full registry refuses only new tenants and usage, even after an alarm', {
  tags: 'long',
}, async () => {
  for (const name of ['default', 'wild', 'acme']) await site.must('PUT', `/t/${name}/v1/kv/a`, 1);
  await site.writeUsage('large', 1_000_000);
  await site.fillTo(2);
  await site.raiseAlarm();
  expect((await site.call('PUT', '/admin/tenants/late')).status).toBe(507);
  const days = [{ day: dayOf(Date.now()), life: 'a', requests: 1, rowsWritten: 1, awakeMs: 1 }];
  const state = {
    id: 'acme',
    name: 'acme',
    atMs: Date.now(),
    members: [1],
    bytes: 9e6,
    revision: 99,
  };
  const report = reportUsage(site.context.env, { ...state, days });
  await expect(site.world.settle(report)).rejects.toThrow(/space/);
  expect((await site.must('GET', '/admin/tenants/acme')).usage.revision).toBe(99);
  await site.backUp();
  expect(site.bucket.names('acme/')).not.toEqual([]);
  await site.must('PATCH', '/admin/tenants/acme', { state: 'suspended' });
  await site.must('PUT', '/admin/tenants/wild', { adopt: true });
  for (const path of ['acme', 'acme?purge=1&id=acme', 'wild', 'default?purge=1'])
    expect([path, (await site.call('DELETE', `/admin/tenants/${path}`)).status]).toEqual([
      path,
      path.includes('purge') ? 204 : 200,
    ]);
  expect(await site.reasons()).toEqual(['full']);
  expect(alerted()).toEqual([['full']]);
});

test('a nearly full registry shows in attention and metrics, and alerts once', async () => {
  await site.writeUsage('large', 1_000_000);
  await site.fillTo(0.93);
  await site.fillTo(0.94);
  expect(await site.reasons()).toEqual(['nearly-full']);
  expect(await site.metrics()).toContain('quorate_tenants_unwell{reason="nearly-full"} 1');
  await site.fillTo(0.82);
  expect(alerted()).toEqual([['nearly-full'], []]);
  expect(site.alerts[1]?.text).toContain('the registry no longer needs attention');
});

test('an alert keeps its ID until it is delivered, and the next one has another', async () => {
  await site.writeUsage('large', 1_000_000);
  site.isPagerDown = true;
  await site.fillTo(0.93);
  site.isPagerDown = false;
  await site.fillTo(0.94);
  expect(site.attempts.length).toBeGreaterThan(1);
  // The registry's cluster ID keeps two deployments apart.
  expect([...new Set(site.attempts)]).toEqual([expect.stringMatching(/^msg_\d{6}/)]);
  await site.fillTo(0.82);
  await site.fillTo(0.93);
  expect(alerted()).toEqual([['nearly-full'], [], ['nearly-full']]);
  expect(new Set(site.attempts).size).toBe(3);
});

test('jobs that cannot run show in attention and metrics, and alert hourly without a write', {
  tags: 'long',
}, async () => {
  const repair = site.failJobs();
  await site.backUp();
  expect(await site.reasons()).toBeUndefined();
  const { revision } = site.group('_system').status(1);
  await site.world.pass(1.5 * hour);
  expect(await site.reasons()).toEqual(['unfinished']);
  expect(await site.metrics()).toContain('quorate_tenants_unwell{reason="unfinished"} 1');
  expect(site.group('_system').status(1).revision).toBe(revision);
  repair();
  await site.world.pass(5 * minute);
  expect(alerted()).toEqual([['unfinished'], ['unfinished'], []]);
});

test('a full registry accepts usage that has become shorter', async () => {
  const site = new SmallRegistry();
  await site.must('PUT', '/admin/tenants/acme', {});
  for (const id of 'abc') await site.writeUsage(id, 400_000);
  await site.fillTo(1.5);
  await expect(site.writeUsage('a', 400_001)).rejects.toMatchObject({
    refused: { error: 'NoSpace' },
  });
  await expect(site.writeUsage('a', 40_000)).resolves.toBeGreaterThan(0n);
});

test('the status of the backups warns from half of what a recovery can read', async () => {
  const site = new SmallRegistry();
  await site.backUp();
  const warningsAt = async (bytes: number, tenants: number) => {
    const last = { place: '', name: 'file', atMs: 0, bytes, tenants };
    const put = [['last-backup/_registry', JSON.stringify(last)]] as const;
    await site.world.settle(commit(site.context, { unchanged: [], put, drop: [] }));
    return (await site.must('GET', '/admin/backups/status')).warnings;
  };
  expect(await warningsAt(749e6, 149_999)).toEqual([]);
  expect(await warningsAt(750e6, 1)).toEqual([expect.stringContaining('KEEP_USAGE_DAYS')]);
  expect(await warningsAt(1, 150_000)).toEqual([expect.stringContaining('another deployment')]);
});
