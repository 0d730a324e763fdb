// @module-tag long
/**
 * Scheduled backups: which tenants are saved, how many calls that takes, and recovery from crashes
 * and faults.
 */

import { create, toBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test, vi } from 'vitest';
import { StorageError } from '../../src/backup/files.ts';
import { framesOf } from '../../src/backup/format.ts';
import { contentOf } from '../../src/backup/parts.ts';
import { R2Files } from '../../src/backup/r2.ts';
import { backupsIn, ownerOf } from '../../src/backup/saved.ts';
import { BackupCloseSchema } from '../../src/common/gen/backup_pb.js';
import { MemberRequestSchema } from '../../src/common/gen/member_pb.js';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { readRequest } from '../../src/control/backups/retention.ts';
import { advanceRound, scheduleBackups } from '../../src/control/backups/round.ts';
import { commit, readRows } from '../../src/control/registry.ts';
import { runDueJobs } from '../../src/control/runner.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { failure } from '../router/support/members.ts';
import { withLargeDatabase } from '../router/support/real-leader.ts';
import type { JsonResponse } from '../sim/fleet.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { crashStep, firstCrash } from '../support/crash-points.ts';
import { dyingAfter } from '../support/crashing-env.ts';
import { beginIsolate } from '../support/isolate.ts';

const minute = 60_000;
const hour = 60 * minute;
const objects = new Map<string, Uint8Array>();
/** Called with each object that is written. */
let onWrite: (name: string) => unknown;
let isLocked: boolean;
/** The bucket's listing omits these objects. */
let isHidden: (name: string) => boolean;
let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);

/** The subset of the R2 bucket API that backups use. */
const bucket = {
  list: async ({ prefix }: { prefix: string }) => {
    const found = [...objects].filter(([key]) => key.startsWith(prefix) && !isHidden(key));
    return { truncated: false, objects: found.map(([key, { length }]) => ({ key, size: length })) };
  },
  get: async (key: string) => {
    const data = objects.get(key);
    return data ? { body: [data] } : null;
  },
  put: async (key: string, data: Uint8Array) => {
    await onWrite(key);
    objects.set(key, data);
  },
  delete: async (keys: string[]) => {
    if (isLocked) throw new Error('delete: The object is locked. (10069)');
    for (const key of keys) objects.delete(key);
  },
};
const files = new R2Files(bucket as never);

const env = (): RouterEnv => fleet.fake.env;
const advanceClock = (ms: number) => fleet.skip(ms);
const report = (name: string, revision: number) =>
  fleet.run(
    reportUsage(env(), {
      id: name,
      name,
      atMs: Date.now(),
      members: [1, 2, 3],
      bytes: 1,
      revision,
    }),
  );
/** Returns the tenant's name for each backup in the bucket. */
const savedTenants = async () =>
  backupsIn(await files.list(''))
    .flatMap(({ name }) => (ownerOf(name) ? name.split('/', 1) : []))
    .sort();

/** Returns the tenants that received a request during `work`. */
async function tenantsCalledBy(work: () => Promise<void>): Promise<string[]> {
  fleet.fake.sent.length = 0;
  fleet.fake.otherRequests.length = 0;
  await work();
  const called = fleet.tenantCalls().map((one) => one.split('/')[0] as string);
  return [...new Set(called)].filter((one) => one !== 'default').sort();
}

beforeEach(async () => {
  vi.spyOn(console, 'error').mockImplementation(() => {});
  beginIsolate();
  objects.clear();
  onWrite = () => {};
  isLocked = false;
  isHidden = () => false;
  const vars = { MEMBERS: '1', BACKUP_EVERY: '1h', BACKUPS: bucket as never };
  fleet = new ManualFleet(vars, { groups: { tuning: { storage: { chunkBytesMax: 100_000 } } } });
  // One chunk per read, so that a backup of less than a megabyte has several parts.
  const { script } = fleet.fake;
  fleet.fake.script = (sent) => {
    if (sent.request.op.case === 'backupRead') sent.request.op.value.bytes = 1;
    return script(sent);
  };
  for (const name of ['acme', 'shop', 'zoo']) {
    await send('PUT', `/admin/tenants/${name}`);
    await send('PUT', `/t/${name}/v1/kv/a`, name);
  }
});

test('each round saves the tenants that have changed, and wakes no others', async () => {
  for (const name of ['acme', 'shop', 'zoo']) await report(name, 2);
  await fleet.run(scheduleBackups(env()));
  await fleet.runJobs();
  expect(await savedTenants()).toEqual(['acme', 'shop', 'zoo']);
  // The next round is due at 11:00.
  advanceClock(39 * minute);
  expect(await tenantsCalledBy(() => fleet.runJobs())).toEqual([]);
  advanceClock(5 * hour);
  await fleet.runJobs();
  objects.clear();
  advanceClock(hour);
  await report('shop', 3);
  expect(await tenantsCalledBy(() => fleet.runJobs())).toEqual(['shop']);
  expect(await savedTenants()).toEqual(['shop']);
});

test('POST /admin/backups starts the next round early, but leaves a running round alone', async () => {
  const schedule = async () => (await send('GET', '/admin/backups/status')).json.schedule;
  for (const name of ['acme', 'shop', 'zoo']) await report(name, 2);
  await fleet.run(scheduleBackups(env()));
  expect(await send('POST', '/admin/backups')).toMatchObject({ json: { round: 'running' } });
  await fleet.runJobs();
  const waiting = await schedule();
  expect(waiting).toEqual({
    every: '1h',
    keep: null,
    destination: 'the bucket QUORATE_BACKUPS',
    next_round_at: expect.stringMatching(/:00:00/),
    request_pending: false,
  });

  advanceClock(minute);
  await send('PUT', '/t/shop/v1/kv/a', 'changed');
  await report('shop', 3);
  const started = await send('POST', '/admin/backups');
  expect(started).toMatchObject({ status: 202, json: { round: 'started' } });
  expect((await schedule()).next_round_at).toBe(null);
  await fleet.runJobs();
  expect((await savedTenants()).filter((name) => name === 'shop')).toHaveLength(2);
  expect(await schedule()).toEqual(waiting);
});

test('the status shows the end of a requested round, even if the next round follows at once', async () => {
  const schedule = async () => (await send('GET', '/admin/backups/status')).json.schedule;
  await fleet.run(scheduleBackups(env()));
  await fleet.runJobs();
  advanceClock(minute);
  await send('POST', '/admin/backups');
  expect(await schedule()).toMatchObject({ next_round_at: null, request_pending: true });
  await fleet.runJobs();
  advanceClock(hour);
  expect(await schedule()).toMatchObject({ next_round_at: null, request_pending: false });
});

test('a request that arrives while a round commits its end still gets its own round', async () => {
  await fleet.run(scheduleBackups(env()));
  const { script } = fleet.fake;
  fleet.fake.script = async (sent) => {
    const text = Buffer.from(toBinary(MemberRequestSchema, sent.request)).toString();
    if (text.includes('"audit":{')) {
      fleet.fake.script = script;
      fleet.skip(1_000);
      const context = { env: env(), deadline: startDeadline(null, steadyMs()) };
      expect(await advanceRound(context, { isRequested: true })).toBe('running');
    }
    return script(sent);
  };
  await fleet.runJobs();
  expect(fleet.fake.script).toBe(script);
  advanceClock(minute);
  await fleet.runJobs();
  const held = [...objects.keys()].filter((name) => name.includes('.keep-until-'));
  expect(held).toContainEqual(expect.stringMatching(/^shop\//));
  const context = { env: env(), deadline: startDeadline(null, steadyMs()) };
  expect(await fleet.run(readRequest(context))).toMatchObject({ isQueued: false });
});

test('a large tenant takes several calls, and the others do not wait for it', async () => {
  for (let n = 0; n < 8; n += 1) await send('PUT', `/t/acme/v1/kv/${n}`, 'x'.repeat(90_000));
  await fleet.run(scheduleBackups(env()));
  // Each call has a budget of 25 s.
  onWrite = () => fleet.sleep(9_000);
  let calls = 0;
  for (; calls < 50 && (await savedTenants()).length < 3; calls += 1) {
    await fleet.runJobs();
    advanceClock(6_000);
  }
  expect(calls).toBeGreaterThan(2);
  const [backup] = backupsIn(await files.list('acme'));
  expect(backup?.parts.length).toBeGreaterThan(8);
  let bytes = 0;
  for await (const frame of framesOf(contentOf(files, backup as never))) bytes += frame.length;
  expect(bytes).toBeGreaterThan(8 * 90_000);
  expect(backupsIn(await files.list('acme'))).toHaveLength(1);
});

test('a round resumes after a crash at any point', { tags: 'scaled' }, async () => {
  await fleet.run(scheduleBackups(env()));
  let calls = firstCrash;
  for (let isDone = false; !isDone; calls += crashStep) {
    objects.clear();
    advanceClock(24 * hour);
    for (const name of ['acme', 'shop', 'zoo']) await report(name, calls);
    const dying = dyingAfter(calls, env());
    isDone =
      (await fleet.run(Promise.race([runDueJobs(dying.env, new Map()), dying.isDead]))) !== null;
    beginIsolate();
    // Wait until the next registry member checks for due jobs.
    advanceClock(2 * minute);
    await fleet.runJobs();
    advanceClock(6_000);
    await fleet.runJobs();
    expect([calls, ...new Set(await savedTenants())]).toEqual([calls, 'acme', 'shop', 'zoo']);
  }
  expect(calls).toBeGreaterThan(20);
});

test('while the storage is unavailable, the next run wakes no tenants', async () => {
  await fleet.run(scheduleBackups(env()));
  onWrite = () => {
    throw new Error('put: Access Denied (10003)');
  };
  await fleet.runJobs();
  expect(await tenantsCalledBy(() => fleet.runJobs())).toEqual([]);
  onWrite = () => {};
  advanceClock(minute);
  await fleet.runJobs();
  advanceClock(6_000);
  await fleet.runJobs();
  expect(await savedTenants()).toEqual(['acme', 'shop', 'zoo']);
});

test('an unresponsive tenant does not delay the others, and is saved later', async () => {
  await fleet.run(scheduleBackups(env()));
  const { script } = fleet.fake;
  fleet.fake.script = (sent) => (sent.tenant === 'acme' ? failure('NoLeader') : script(sent));
  await fleet.runJobs();
  expect(await savedTenants()).toEqual(['shop', 'zoo']);
  fleet.fake.script = script;
  advanceClock(minute);
  expect(await tenantsCalledBy(() => fleet.runJobs())).toEqual(['acme']);
  expect(await savedTenants()).toHaveLength(3);
});

test('a large tenant gets a full backup each day, and incremental backups in between', async () => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1', BACKUP_EVERY: '6h', BACKUPS: bucket as never });
  fleet.fake.script = withLargeDatabase(fleet.fake.script);
  await send('PUT', '/admin/tenants/acme');
  await send('PUT', '/t/acme/v1/kv/large', 'x'.repeat(50_000));
  await fleet.run(scheduleBackups(env()));
  const list = async () => (await send('GET', '/admin/backups?tenant=acme&check=1')).json.items;
  for (let revision = 3; revision < 9; revision += 1) {
    await fleet.runJobs();
    await send('PUT', '/t/acme/v1/kv/a', String(revision));
    await report('acme', revision);
    advanceClock(6 * hour);
  }
  const all = await list();
  expect(all.map(({ bytes }: { bytes: number }) => bytes > 50_000)).toEqual([
    ...[true, false, false, false, false, true],
  ]);
  expect(new Set(all.map(({ check }: { check: string }) => check))).toEqual(new Set(['ok']));
  objects.delete(all[3].backup);
  const left = (await list()).map(({ check }: { check: string }) => check);
  expect(left).toEqual(['ok', ...Array(2).fill(expect.stringContaining('missing')), 'ok', 'ok']);
});

test.each([{}, { BACKUP_KEYS: 'ab'.repeat(32) }])(
  'an idle tenant whose newest backup fails a check is unsaved, and is saved again (%o)',
  async (vars) => {
    beginIsolate();
    fleet = new ManualFleet({
      ...vars,
      MEMBERS: '1',
      BACKUP_EVERY: '1h',
      BACKUPS: bucket as never,
    });
    await send('PUT', '/admin/tenants/acme');
    await send('PUT', '/t/acme/v1/kv/a', '1');
    await report('acme', 2);
    await fleet.run(scheduleBackups(env()));
    await fleet.runJobs();
    const { backup } = await listEntryOf('acme');
    (objects.get(backup) as Uint8Array).fill(7, -8);
    const checks = async () => (await send('GET', '/admin/backups?tenant=acme&check=1')).json.items;
    expect((await checks())[0].check).not.toBe('ok');
    expect((await listEntryOf('acme')).fault).toContain('is damaged');
    advanceClock(hour);
    await fleet.runJobs();
    expect((await listEntryOf('acme')).fault).toBeUndefined();
    expect((await checks())[0].check).toBe('ok');
  },
);

test('a new destination gets backups of all tenants, including unchanged ones', async () => {
  for (const name of ['acme', 'shop', 'zoo']) await report(name, 2);
  await fleet.run(scheduleBackups(env()));
  await fleet.runJobs();
  for (let n = 0; n < 2; n += 1) {
    objects.clear();
    advanceClock(5 * hour);
    await fleet.runJobs();
  }
  expect(await savedTenants()).toEqual([]);
  advanceClock(hour);
  await fleet.runJobs({ ...env(), BACKUP_TO: '/another' });
  expect(await savedTenants()).toHaveLength(3);
});

test('old backups are deleted according to BACKUP_KEEP', async () => {
  const kept = { ...env(), BACKUP_KEEP: '2 hourly' };
  await fleet.run(scheduleBackups(kept));
  for (let revision = 2; revision < 7; revision += 1) {
    await report('shop', revision);
    await fleet.runJobs(kept);
    advanceClock(hour);
  }
  expect((await savedTenants()).filter((name) => name === 'shop')).toHaveLength(2);
});

test('unsetting BACKUP_EVERY removes the schedule', async () => {
  await fleet.run(scheduleBackups(env()));
  const { BACKUP_EVERY: _, ...none } = env();
  await fleet.runJobs(none);
  await fleet.runJobs();
  expect(await savedTenants()).toEqual([]);
});

test('the schedule resumes after a release without backups has dropped its job', async () => {
  await fleet.run(scheduleBackups(env()));
  const registry = { env: env(), deadline: startDeadline(null, steadyMs()) };
  const [step] = await fleet.run(readRows(registry, 'due/', 'due0', 1));
  await fleet.run(commit(registry, { unchanged: [], put: [], drop: [step?.key ?? ''] }));
  await fleet.runJobs();
  expect(await savedTenants()).toEqual([]);
  beginIsolate();
  await fleet.run(scheduleBackups(env()));
  await fleet.runJobs();
  expect(await savedTenants()).toHaveLength(3);
});

test('the list has the newest backup of each tenant, or all backups of one tenant, and verifies them', async () => {
  await fleet.run(scheduleBackups(env()));
  await fleet.runJobs();
  advanceClock(hour);
  await report('shop', 3);
  await fleet.runJobs();
  const { items } = (await send('GET', '/admin/backups')).json;
  expect(items.map(({ tenant }: { tenant: string }) => tenant)).toEqual(['acme', 'shop', 'zoo']);
  const first = await send('GET', '/admin/backups?limit=2');
  expect(first.json).toMatchObject({ items: [{}, {}], next_cursor: 'shop' });
  expect((await send('GET', '/admin/backups?cursor=shop')).json.items).toEqual([items[2]]);

  const all = async () => (await send('GET', '/admin/backups?tenant=shop&check=1')).json.items;
  const [newer, older] = await all();
  expect(newer).toEqual({ ...items[1], check: 'ok' });
  expect(older).toMatchObject({ revision: 2, check: 'ok' });
  objects.set(older.backup, (objects.get(older.backup) as Uint8Array).slice(0, -1));
  expect(await all()).toMatchObject([
    { check: 'ok' },
    { check: expect.stringContaining('truncated') },
  ]);
});

test('the list comes from the destination, in pages, with the former owners of each name', async () => {
  await runFor(0);
  const former = ['acme._0a/', 'acme-2/', 'gone/', 'gone._0b/'];
  for (const folder of former)
    objects.set(`${folder}2026-12-01T000000Z.r7.snapshot`, Uint8Array.of(1));
  const rows: string[] = [];
  for (let cursor = ''; cursor !== null;) {
    const { json } = await send('GET', `/admin/backups?limit=2${cursor && `&cursor=${cursor}`}`);
    rows.push(...json.items.map(({ id, owner }: Record<string, string>) => `${id} ${owner}`));
    cursor = json.next_cursor;
  }
  expect(rows).toEqual([
    ...['acme-2 former', 'acme current', '_0a former', 'gone former', '_0b former'],
    ...['shop current', 'zoo current'],
  ]);
});

test('the list reports a backup that was saved, but is missing from the destination', async () => {
  await runFor(0);
  await send('DELETE', '/admin/tenants/zoo');
  advanceClock(hour);
  await report('shop', 3);
  await runFor(0);
  const missing = (await listEntryOf('shop')).backup;
  // This is what a node sees if it does not share the directory with the node that wrote the files.
  isHidden = (name) => name === missing || /^(acme|zoo)\//.test(name);
  expect((await send('GET', '/admin/backups')).json.items).toMatchObject([
    { tenant: 'acme', fault: expect.stringContaining('all nodes must share it') },
    { tenant: 'shop', revision: 2, fault: expect.stringContaining(missing) },
  ]);
});

test('a failure is described in words, and not by the internal name of the error', async () => {
  const { script } = fleet.fake;
  fleet.fake.script = (sent) =>
    sent.request.op.case === 'backupOpen' ? failure('Corrupt') : script(sent);
  await runFor(0);
  expect((await listEntryOf('acme')).fault).toContain('corrupt cluster');
});

test('a tenant whose backups fail needs attention', async () => {
  await fleet.run(scheduleBackups(env()));
  onWrite = () => {
    throw new Error('put: Access Denied (10003)');
  };
  const attention = async () => (await send('GET', '/admin/tenants/acme')).json.attention;
  await fleet.runJobs();
  expect(await attention()).toBe(undefined);
  advanceClock(minute);
  await fleet.runJobs();
  expect(await attention()).toEqual(['unsaved']);
  const { items } = (await send('GET', '/admin/backups')).json;
  expect(items[0]).toEqual({ tenant: 'acme', fault: expect.stringContaining('Access Denied') });
  onWrite = () => {};
  advanceClock(2 * minute);
  await fleet.runJobs();
  advanceClock(6_000);
  await fleet.runJobs();
  expect(await attention()).toBe(undefined);
});

test.each([
  ['acme/2026-12-22T010000Z.r181.snapshot', 404],
  ['../x', 404],
  ['', 404],
])('a restore from the nonexistent backup %j is rejected', async (backup, status) => {
  expect((await send('POST', '/admin/tenants/new/restore', { backup })).status).toBe(status);
});

/** Runs the due jobs repeatedly for `ms` of virtual time. */
async function runFor(ms: number, vars: Partial<RouterEnv> = {}): Promise<void> {
  await fleet.run(scheduleBackups({ ...env(), ...vars }));
  for (let passed = 0; passed <= ms; passed += 6_000) {
    await fleet.runJobs({ ...env(), ...vars });
    advanceClock(6_000);
  }
}

const listEntryOf = async (name: string, vars: Partial<RouterEnv> = {}) =>
  (await fleet.client({ ...env(), ...vars })('GET', '/admin/backups')).json.items.find(
    ({ tenant }: { tenant: string }) => tenant === name,
  );

function webhook() {
  const alerts: [name: string, attention: string[]][] = [];
  const fetch = async (url: string, init: RequestInit) => {
    const { data } = (await new Request(url, init).json()) as JsonResponse['json'];
    alerts.push([data.name, data.attention]);
    return new Response();
  };
  return { alerts, vars: { ALERT_URL: 'https://pager.test', ALERTS: { fetch } as never } };
}

const refuse = (isRefused: (name: string) => boolean) => {
  onWrite = (name) => {
    if (isRefused(name)) throw new Error('put: Access Denied (10003)');
  };
};

test('tenants that cannot be written stop no others, and each raises an alert', async () => {
  for (const name of ['a1', 'a2', 'a3', 'a4']) await send('PUT', `/admin/tenants/${name}`);
  await send('PUT', '/v1/kv/a', 'of the default tenant');
  const { alerts, vars } = webhook();
  refuse((name) => /^(a\d|default)\//.test(name));
  await runFor(0, vars);
  expect(await savedTenants()).toEqual(['acme', 'shop', 'zoo']);
  await runFor(minute + 6_000, vars);
  const failing = ['a1', 'a2', 'a3', 'a4', 'default'];
  expect(alerts.splice(0).sort()).toEqual(failing.map((name) => [name, ['unsaved']]));
  refuse(() => false);
  await runFor(2 * minute + 6_000, vars);
  expect(alerts.sort()).toEqual(failing.map((name) => [name, []]));
  expect(await savedTenants()).toHaveLength(8);
});

test('a deployment that starts empty keeps the backups of the lost one', async () => {
  const vars = { BACKUP_EVERY: '1h', BACKUP_KEEP: '1 daily', BACKUPS: bucket as never };
  await runFor(0, vars);
  const lost = await listEntryOf('acme');
  beginIsolate();
  fleet = new ManualFleet(vars);
  await send('PUT', '/admin/tenants/acme');
  for (const value of 'abc') {
    await send('PUT', '/t/acme/v1/kv/a', value);
    await runFor(0);
    advanceClock(hour);
  }
  const { items } = (await send('GET', '/admin/backups?tenant=acme&check=1')).json;
  expect(items).toMatchObject([
    { revision: 4, check: 'ok' },
    { ...lost, owner: 'former', check: 'ok' },
  ]);
  expect(items[0].group).not.toBe(lost.group);
});

test('a backup that the bucket does not list is a failure', async () => {
  isHidden = (name) => name.startsWith('acme/');
  await runFor(0);
  expect(await listEntryOf('acme')).toEqual({
    tenant: 'acme',
    fault: expect.stringMatching('listing'),
  });
});

async function saveUntilUnchanged(): Promise<void> {
  for (const name of ['acme', 'shop', 'zoo']) await report(name, 2);
  await runFor(0);
  advanceClock(5 * hour);
  await runFor(0);
}

test('an unchanged tenant whose backup has disappeared is saved again within a day', async () => {
  await saveUntilUnchanged();
  objects.delete((await listEntryOf('shop')).backup);
  advanceClock(20 * hour);
  expect(await tenantsCalledBy(() => runFor(0))).toEqual(['shop']);
  expect(await savedTenants()).toEqual(['acme', 'acme', 'shop', 'shop', 'zoo', 'zoo']);
  expect(objects.has((await listEntryOf('shop')).backup)).toBe(true);
});

test('a lower BACKUP_KEEP frees a full bucket, also of the backups of unchanged tenants', async () => {
  await saveUntilUnchanged();
  const room = objects.size / 2;
  refuse(() => objects.size > room + 2);
  await report('acme', 3);
  advanceClock(hour);
  await runFor(minute, { BACKUP_KEEP: '1 daily' });
  expect(await savedTenants()).toEqual(['acme', 'shop', 'zoo']);
  expect(await listEntryOf('acme')).not.toHaveProperty('fault');
});

describe('a backup in several parts', () => {
  beforeEach(async () => {
    for (let n = 0; n < 4; n += 1) await send('PUT', `/t/acme/v1/kv/${n}`, 'x'.repeat(90_000));
  });

  test('resumes within seconds after transient errors', async () => {
    const failed = new Set<string>();
    onWrite = async (name) => {
      if (!/\.000[23]$/.test(name) || failed.has(name)) return;
      failed.add(name);
      // The retries of one request have been used up.
      await fleet.sleep(20_000);
      throw new StorageError('unavailable', true);
    };
    const write = vi.spyOn(R2Files.prototype, 'write').mockImplementation(async (name, data) => {
      await bucket.put(name, data);
    });
    await runFor(12_000).finally(() => write.mockRestore());
    expect(failed.size).toBe(2);
    const tenantFiles = [...objects.keys()].filter((name) => !name.startsWith('_registry/'));
    expect(new Set(tenantFiles.map((name) => name.replace(/\.\d+$/, ''))).size).toBe(3);
    const { items } = (await send('GET', '/admin/backups?tenant=acme&check=1')).json;
    expect(items).toMatchObject([{ check: 'ok' }]);
  });

  test('starts again if its snapshot is lost, although the bucket forbids deletes', async () => {
    isLocked = true;
    let isLost = false;
    onWrite = (name) => {
      isLost ||= name.endsWith('.0002');
    };
    const { script } = fleet.fake;
    fleet.fake.script = async (sent) => {
      const { op } = sent.request;
      if (isLost && sent.tenant === 'acme' && op.case === 'backupRead') {
        isLost = false;
        const value = create(BackupCloseSchema, { id: op.value.id });
        await script({ ...sent, request: { ...sent.request, op: { case: 'backupClose', value } } });
      }
      return script(sent);
    };
    await runFor(0);
    expect(await savedTenants()).toEqual(['shop', 'zoo']);
    onWrite = () => {};
    await runFor(minute);
    expect(await savedTenants()).toEqual(['acme', 'shop', 'zoo']);
  });
});

test('the list and a restore report why the bucket refuses', async () => {
  await runFor(0);
  const { backup } = await listEntryOf('acme');
  isHidden = () => {
    throw new Error('list: Unauthorized (10002)');
  };
  const detail = expect.stringContaining('Unauthorized');
  const refusal = { status: 503, json: { code: 'backup-storage-failed', detail } };
  expect(await send('GET', '/admin/backups?tenant=acme')).toMatchObject(refusal);
  expect(await send('POST', '/admin/tenants/new/restore', { backup })).toMatchObject(refusal);
});

test.each([
  [{ BACKUP_TO: 'r2://bucket' }, 'not a supported backup destination'],
  [{ BACKUP_TO: 's3://bucket' }, 'AWS_ACCESS_KEY_ID'],
  [{ BACKUPS: undefined as never }, 'no backup destination'],
])('a Worker with %j reports the configuration error', async (vars, reason) => {
  await runFor(0, vars);
  expect(await savedTenants()).toEqual([]);
  expect((await listEntryOf('acme')).fault).toContain(reason);
});

describe('a tenant with a jurisdiction', () => {
  let old: string[];
  const bankBackups = () =>
    [...objects.keys()].filter((name) => /bank\..*snapshot$/.test(name)).sort();
  /** The EU's bucket has its objects in the same map, below `eu:`. */
  const BACKUPS_EU = {
    list: async ({ prefix }: { prefix: string }) => {
      const page = await bucket.list({ prefix: `eu:${prefix}` });
      return { ...page, objects: page.objects.map((one) => ({ ...one, key: one.key.slice(3) })) };
    },
    get: (key: string) => bucket.get(`eu:${key}`),
    put: (key: string, data: Uint8Array) => bucket.put(`eu:${key}`, data),
  } as never;

  beforeEach(async () => {
    const RAFT_NODE = { ...env().RAFT_NODE, jurisdiction: () => RAFT_NODE };
    Object.assign(fleet.fake, { env: { ...env(), RAFT_NODE, BACKUP_KEEP: '1 daily' } });
    const { id } = (await send('PUT', '/admin/tenants/bank', { jurisdiction: 'eu' })).json;
    old = [1, 2].map((day) => `bank.${id}/2026-12-0${day}T010000Z.r1.snapshot`);
    for (const name of old) objects.set(name, Uint8Array.of(1));
  });

  test('is unsaved without a destination, and its old backups stay', async () => {
    const { alerts, vars } = webhook();
    await runFor(2 * minute, { ...vars, BACKUP_OUTSIDE_JURISDICTION: 'us' });
    expect(bankBackups()).toEqual(old);
    expect(alerts).toEqual([['bank', ['unsaved']]]);
    expect((await send('GET', '/admin/tenants/bank')).json.attention).toEqual(['unsaved']);
    expect((await listEntryOf('bank')).fault).toContain('BACKUPS_EU');
    expect((await send('GET', '/admin/backups?tenant=bank')).json.items).toHaveLength(2);
  });

  test('is saved to its own destination, and restored in its jurisdiction', async () => {
    Object.assign(fleet.fake, { env: { ...env(), BACKUPS_EU, BACKUP_OUTSIDE_JURISDICTION: 'eu' } });
    await runFor(0);
    const { backup } = await listEntryOf('bank');
    expect(bankBackups()).toEqual([...old, `eu:${backup}`]);
    expect([...objects.keys()].filter((name) => /^eu:(?!bank|_registry\.eu\/)/.test(name))).toEqual(
      [],
    );
    expect((await send('GET', '/admin/backups?tenant=bank')).json.items).toHaveLength(3);
    fleet.fake.otherRequests.length = 0;
    await send('POST', '/admin/tenants/copy/restore', { backup });
    expect(fleet.fake.otherRequests).toContainEqual(expect.stringMatching(/^_eu_.*restore/));
  });

  test('has its record only in its own destination, which a restore of the deployment reads', async () => {
    Object.assign(fleet.fake.env, { BACKUPS_EU });
    await runFor(0);
    const mentions = [...objects].filter(([, data]) => Buffer.from(data).includes('"bank"'));
    expect(new Set(mentions.map(([name]) => name.split('/')[0]))).toEqual(
      new Set(['eu:_registry.eu']),
    );
    const { RAFT_NODE: _, ...vars } = env();
    advanceClock(minute);
    beginIsolate();
    fleet = new ManualFleet(vars);
    const plan = async () => (await send('POST', '/admin/restore', { dry_run: true })).json;
    // This deployment has no jurisdictions, like a self-hosted one.
    expect((await plan()).items.at(-1)).toMatchObject({
      name: 'bank',
      result: 'failed',
      detail: expect.stringMatching('jurisdiction eu'),
    });
    Object.assign(fleet.fake.env, { BACKUPS_EU: undefined });
    expect((await plan()).warnings).toContainEqual(
      expect.stringMatching('jurisdiction eu are not restored'),
    );
  });

  test('is saved to the general destination if the operator allows it', async () => {
    await runFor(0, { BACKUP_OUTSIDE_JURISDICTION: 'us, eu' });
    expect(bankBackups()).toEqual([old[1], expect.stringContaining('/2026-12-22')]);
  });
});
