// @module-tag nightly
/** What each kind of copy does with scheduled calls, and what the operator learns of it. */
import { describe, expect, test, vi } from 'vitest';
import { nodeMetrics } from '../../self-hosted/worker/parts/node-metrics.ts';
import { hour, minute } from '../sim/disaster.ts';
import type { Vars } from '../sim/fleet.ts';
import { Application } from './calls.ts';
import { captureLog, create, open, put } from './recovery.ts';

captureLog();
const names = ['acme', 'default', 'implicit', 'reused'];
const tasks = names.map((name) => `${name} a`);

/** Each of `names` has calls, and so has the clone `copy`. `plain` has none. */
async function lose(vars: Vars = {}) {
  const lost = new Application({ ...open, ...vars });
  // The second owner of a name has a generated ID.
  await create(lost, 'reused');
  await lost.must('DELETE', '/admin/tenants/reused?purge=1');
  for (const name of ['acme', 'default', 'reused', 'plain']) await create(lost, name);
  await put(lost, 'implicit', 'implicit');
  for (const name of names) await lost.schedule(name);
  await lost.must('POST', '/admin/tenants/acme/clone', { as: 'copy' });
  await lost.world.pass(minute);
  await lost.backUp();
  return lost;
}

/** Returns whether each alert for a tenant had `held-calls`. A growing group has other reasons too, so `isExact` is then false. */
function captureAlerts(isExact: boolean) {
  const alerts: { name: string; attention: string[] }[] = [];
  vi.stubGlobal('fetch', async (_: unknown, init: RequestInit) => {
    alerts.push(JSON.parse(String(init.body)).data);
    return new Response('');
  });
  return (tenant: string) =>
    alerts
      .filter(({ name }) => name === tenant)
      .map(({ attention }) => attention.includes('held-calls'))
      .filter((isHeld, at, all) => isExact || isHeld !== (all[at - 1] ?? false));
}

const isMarked = async (site: Application, name: string) =>
  (await site.call('GET', `/t/${name}/v1/kv/marked`)).status === 200;

describe('a recovery', () => {
  test.each([
    { MEMBERS: '1', replace: false },
    { MEMBERS: '3', replace: false },
    { MEMBERS: '1', replace: true },
    { MEMBERS: '3', replace: true },
  ])('holds tasks, counts their tenants, and alerts (%o)', async ({ MEMBERS, replace }) => {
    const lost = await lose({ MEMBERS });
    const alertsOf = captureAlerts(MEMBERS === '1');
    const next = new Application({ ...open, MEMBERS, ALERT_URL: 'https://pager.test/' }, lost);
    if (replace) for (const name of names) await put(next, name, 'early');
    expect(await next.restore({ replace })).toMatchObject({ incomplete: false, holding_tasks: 4 });
    expect(await next.needing('held-calls')).toEqual([...names, 'copy'].sort());
    await next.world.pass(10 * minute);
    expect(names.map(alertsOf)).toEqual(names.map(() => [true]));

    await next.world.pass(6 * hour);
    expect(next.sent).toEqual([]);
    for (const name of names) expect(await isMarked(next, name)).toBe(true);
    expect(await isMarked(next, 'copy')).toBe(false);

    await next.must('POST', '/t/acme/v1/scheduled/resume');
    expect(await next.restore()).toMatchObject({ holding_tasks: 3 });
    for (const name of names) await next.must('POST', `/t/${name}/v1/scheduled/resume`);
    await next.world.pass(10 * minute);
    expect(next.sent.sort()).toEqual(tasks);
    expect(await next.needing('held-calls')).toEqual(['copy']);
    expect(names.map(alertsOf)).toEqual(names.map(() => [true, false]));
  });

  test.each([false, true])(
    'runs tasks on request, except in clones (replace: %s)',
    async (replace) => {
      const next = new Application(open, await lose());
      if (replace) for (const name of names) await put(next, name, 'early');
      await next.must('POST', '/admin/restore', { run_tasks: true, replace });
      next.group('_system').stop(1, 'crash');
      expect((await next.call('POST', '/admin/restore', { run_tasks: false })).status).toBe(409);
      expect(await next.restore()).toMatchObject({ incomplete: false, holding_tasks: 0 });
      await next.world.pass(6 * hour);
      expect(next.sent.sort()).toEqual(tasks);
      expect(await next.needing('held-calls')).toEqual(['copy']);
    },
  );

  test.each([
    { rerun: {}, held: 'none' },
    { rerun: { run_tasks: false }, held: 'tasks' },
  ])('keeps run_tasks for a rerun, unless that overrides it (%o)', async ({ rerun, held }) => {
    const next = new Application(open, await lose());
    await put(next, 'acme', 'early');
    expect(await next.restore({ run_tasks: true })).toMatchObject({ counts: { skipped: 1 } });
    await next.restore({ replace: true, ...rerun });
    expect(await next.heldIn('acme')).toBe(held);
  });

  test.each(['1', '3'])('reports held calls even if its %s members do not', async (MEMBERS) => {
    const next = new Application({ ...open, MEMBERS }, await lose({ MEMBERS }));
    next.reportsUsage = false;
    expect(await next.restore()).toMatchObject({ holding_tasks: 4 });
    expect(await next.needing('held-calls')).toEqual([...names, 'copy'].sort());
  });

  test('reports failed calls', async () => {
    const lost = new Application();
    await create(lost, 'acme');
    lost.failure = 'gone';
    await lost.schedule('acme', 'a', '1s');
    await lost.world.pass(minute);
    await lost.backUp();
    const next = new Application({}, lost);
    await next.restore({ run_tasks: true });
    expect(await next.needing('failed-calls')).toEqual(['acme']);
  });

  test('on a server without application code reports overdue calls', async () => {
    const next = new Application(open, await lose());
    next.hasCode = false;
    next.hasGauges = true;
    await next.restore();
    expect(await next.needing('overdue-calls')).toEqual([]);
    await next.world.pass(7 * hour);
    expect(await next.needing('overdue-calls')).toEqual(names);
    const init = { headers: { authorization: 'Bearer secret' } };
    const response = await next.world.settle(next.fetch('/t/acme/metrics', init));
    const server = { fetch: async () => new Response('') };
    const ofNode = await next.world.settle(
      nodeMetrics(next.envOf(next.group('_system').instance(1)), server, () => {}),
    );
    for (const metrics of [new TextDecoder().decode(response?.body), ofNode]) {
      const [, seconds] =
        /^quorate_member_overdue_call_seconds\{.*"acme".*\} (.*)$/m.exec(metrics) ?? [];
      expect(Number(seconds)).toSatisfy((value: number) => value > 3_600 && value < 4_200);
    }
  });

  test.each([{ BACKUP_EVERY: '1h' }, { BACKUP_EVERY: '2h' }])(
    'finds a call that is the only change since an earlier backup (%o)',
    async (vars) => {
      const lost = new Application(vars);
      await create(lost, 'acme');
      await lost.schedule('acme', 'a', '99h');
      await lost.backUp();
      await lost.world.pass(5 * hour);
      await lost.schedule('acme', 'b', '99h');
      await lost.world.pass(hour + 5 * minute);
      const next = new Application(vars, lost);
      await next.restore();
      const { calls } = await next.must('GET', '/t/acme/v1/scheduled?function=send');
      expect(calls).toMatchObject([{ id: 'a' }, { id: 'b' }]);
    },
  );
});

describe.each(['acme', 'default'])('a copy of %s', (source) => {
  async function deploy() {
    const site = new Application();
    await create(site, source);
    await site.schedule(source);
    await site.backUp();
    const [backup] = site.bucket.names(`${source}/`).filter((name) => name.endsWith('.snapshot'));
    return {
      site,
      backup,
      file: site.bucket.objects.get(backup as string) as Uint8Array<ArrayBuffer>,
    };
  }

  async function upload(
    site: Application,
    name: string,
    body: Uint8Array<ArrayBuffer>,
    query = '?replace=1',
  ) {
    const init = { method: 'POST', headers: { authorization: 'Bearer secret' }, body };
    const path = `/t/${name}/v1/restore${query}`;
    const response = await site.world.settle(site.fetch(path, init));
    expect(response?.status, new TextDecoder().decode(response?.body)).toBeLessThan(300);
  }

  /** The alert is checked first, because a request would wake the tenant. */
  async function expectHeld(site: Application, name: string, held: string) {
    await site.world.pass(minute);
    expect(await site.needing('held-calls')).toEqual(held === 'none' ? [] : [name]);
    await site.world.pass(6 * hour);
    expect([await site.heldIn(name), await isMarked(site, name)]).toEqual([held, held !== 'all']);
    const sent = () => site.sent.filter((task) => task === `${name} a`).length;
    expect(sent()).toBe(held === 'none' ? 1 : 0);
    await site.must('POST', `/t/${name}/v1/scheduled/resume`);
    await site.world.pass(minute);
    expect([sent(), await site.needing('held-calls')]).toEqual([1, []]);
  }

  test.each([
    { name: source, held: 'none' },
    { name: 'other', held: 'all' },
  ])('from a backup or a file, as $name, holds $held', async ({ name, held }) => {
    const { site, backup } = await deploy();
    await site.must('POST', `/admin/tenants/${name}/restore`, { backup, replace: true });
    await expectHeld(site, name, held);
    const second = await deploy();
    await upload(second.site, name, second.file);
    await expectHeld(second.site, name, held);
  });

  test.each([
    { name: source, held: 'tasks' },
    { name: 'other', held: 'all' },
  ])('from a file of another deployment, as $name, holds $held', async ({ name, held }) => {
    const { site, file } = await deploy();
    const next = new Application({}, site);
    await upload(next, name, file);
    await expectHeld(next, name, held);
  });

  test('that `quorate restore --at` reverts keeps its calls, and holds all', async () => {
    const { site, file } = await deploy();
    await upload(site, 'other', file, '');
    await site.must('POST', '/t/other/v1/revert', { at: '1', start: '\0' });
    expect(await site.keysOf('other')).toEqual([]);
    await expectHeld(site, 'other', 'all');
  });

  test('that is a clone holds all', async () => {
    const { site } = await deploy();
    await site.must('POST', `/admin/tenants/${source}/clone`, { as: 'copy' });
    await expectHeld(site, 'copy', 'all');
  });

  test('that is undeleted in place of its successor holds nothing', async () => {
    const { site } = await deploy();
    await site.must('POST', `/admin/tenants/${source}/replace`, {});
    await site.must('POST', `/admin/tenants/${source}/undelete`, { id: source, replace: true });
    await expectHeld(site, source, 'none');
  });
});
