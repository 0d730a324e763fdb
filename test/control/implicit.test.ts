/** The registry knows every tenant that holds data, and learns of every write that needs a backup. */
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { discoverImplicit } from '../../self-hosted/worker/control/discovery.ts';
import { foundingSlots } from '../../src/common/protocol/limits.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { requestMove } from '../../src/control/members/group-move.ts';
import { selectTenant } from '../../src/control/tenants/certified.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';

beforeEach(() => void vi.spyOn(console, 'error').mockImplementation(() => {}));
afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
});

const openSite = (vars = {}) =>
  new Deployment(new Bucket(), { BACKUP_EVERY: '', OPEN_TENANTS: 'true', ...vars });

async function write(site: Deployment, ...names: string[]): Promise<void> {
  for (const name of names) await site.must('PUT', `/t/${name}/v1/kv/order`, 'paid');
  await site.world.pass(5_000);
}

async function listed(site: Deployment, query = ''): Promise<string[]> {
  const { items } = await site.must('GET', `/admin/tenants?${query}`);
  return items.map((item: { name: string; implicit?: true }) =>
    item.implicit ? `${item.name}*` : item.name,
  );
}

test('only a list of all tenants has the implicit ones, until they are adopted', async () => {
  const site = openSite();
  await site.must('PUT', '/admin/tenants/bolt', {});
  await site.call('GET', '/t/unused/v1/kv/order');
  await write(site, 'acme', 'zeta');
  expect(await listed(site)).toEqual(['bolt']);
  expect(await listed(site, 'include=default')).toEqual(['bolt', 'default']);
  expect(await listed(site, 'include=all')).toEqual(['acme*', 'bolt', 'default', 'zeta*']);
  expect(await listed(site, 'include=all&limit=2&cursor=acme')).toEqual(['bolt', 'default']);
  expect((await site.call('GET', '/admin/tenants/acme')).status).toBe(404);
  expect((await site.call('DELETE', '/admin/tenants/acme')).status).toBe(404);

  await site.must('PUT', '/admin/tenants/acme', { adopt: true });
  await site.world.pass(5_000);
  expect(await listed(site, 'include=all')).toEqual(['acme', 'bolt', 'default', 'zeta*']);
  expect((await site.must('GET', '/admin/tenants/acme')).usage.revision).toBe(2);
});

test('an implicit tenant keeps its name when OPEN_TENANTS is turned off, until it is purged', async () => {
  const site = openSite();
  await write(site, 'acme');
  Object.assign(site.vars, { OPEN_TENANTS: 'false' });
  beginIsolate();
  expect(await site.keysOf('acme')).toHaveLength(1);
  expect(await site.keysOf('other')).toBe(404);

  await site.must('DELETE', '/admin/tenants/acme?purge=1');
  await site.world.pass(5 * minute);
  beginIsolate();
  expect(await site.keysOf('acme')).toBe(404);
  expect(await listed(site, 'include=all')).toEqual(['default']);
});

describe('after OPEN_TENANTS is turned off', { tags: 'long' }, () => {
  const key = '/t/acme/v1/kv/order';

  async function close(site: Deployment): Promise<void> {
    await write(site, 'acme');
    Object.assign(site.vars, { OPEN_TENANTS: 'false' });
    beginIsolate();
  }

  test('an implicit tenant accepts its certificates, and can be restored from its backup', async () => {
    const site = openSite({ BACKUP_EVERY: '1h' });
    await close(site);
    const instance = site.group('_system').instance(1);
    instance.begin(0);
    const selection = selectTenant(site.envOf(instance), { name: 'acme', originalId: null });
    expect(await site.world.settle(Promise.resolve(selection))).toMatchObject({ id: 'acme' });
    await site.backUp();
    await site.must('PUT', key, 'lost');
    const backup = site.bucket.names('acme/').at(-1);
    await site.must('POST', '/admin/tenants/acme/restore', { backup, replace: true });
    expect(await site.must('GET', key)).toBe('paid');
  });

  test.for([
    [false, 'paid'],
    [true, 'saved'],
  ] as const)(
    'a restore leaves its name with one group (replace: %s)',
    async ([replace, value]) => {
      const lost = new Deployment(new Bucket());
      await lost.must('PUT', '/admin/tenants/acme', {});
      await lost.must('DELETE', '/admin/tenants/acme?purge=1');
      await lost.must('PUT', '/admin/tenants/acme', {});
      await lost.must('PUT', key, 'saved');
      await lost.backUp();
      const site = new Deployment(lost.bucket, { BACKUP_EVERY: '', OPEN_TENANTS: 'true' }, lost);
      await close(site);
      const stale = new Isolate();
      enterIsolate(stale);
      await site.must('GET', key);
      beginIsolate();
      expect((await site.restore({ replace })).incomplete).toBe(!replace);
      expect(await site.must('GET', key)).toBe(value);
      enterIsolate(stale);
      await site.call('GET', key);
      expect(await site.must('GET', key)).toBe(value);
    },
  );
});

test('a deleted tenant does not become an implicit one when the registry is lost', async () => {
  const site = openSite();
  await site.must('PUT', '/admin/tenants/gone', {});
  await write(site, 'acme', 'gone');
  await site.must('DELETE', '/admin/tenants/gone');
  await site.world.pass(5_000);
  const registry = site.group('_system');
  for (const slot of registry.slots) {
    registry.setAlarm(slot, null);
    registry.wipe(slot);
  }
  beginIsolate();
  await site.must('PUT', '/admin/tenants/new', {});
  const instance = registry.instance(1);
  instance.begin(0);
  const context = { env: site.envOf(instance), deadline: startDeadline(minute, steadyMs()) };
  for (const id of ['acme', 'gone'])
    await site.world.settle(discoverImplicit(context, id as TenantId));
  expect(site.registryKeys('implicit/')).toEqual(['implicit/acme']);
});

test.for([
  ['1h', ['implicit/acme']],
  ['', []],
] as const)(
  'an implicit tenant that wakes reports to a new registry only for backups (every: %s)',
  async ([BACKUP_EVERY, expected]) => {
    const site = openSite({ BACKUP_EVERY });
    await write(site, 'acme');
    const registry = site.group('_system');
    for (const slot of registry.slots) {
      registry.setAlarm(slot, null);
      registry.wipe(slot);
    }
    beginIsolate();
    await site.must('PUT', '/admin/tenants/new', {});
    site.group('acme').evictIdle();
    await site.keysOf('acme');
    await site.world.pass(5_000);
    expect(site.registryKeys('implicit/')).toEqual(expected);
  },
);

test('backups that wake an implicit tenant come to an end', { tags: 'long' }, async () => {
  const site = openSite({ BACKUP_EVERY: '1h' });
  await write(site, 'acme');
  await site.backUp();
  for (let hours = 0; hours < 6; hours += 1) {
    site.group('acme').evictIdle();
    await site.world.pass(hour);
  }
  expect(site.group('acme').running).toEqual([]);
});

test.for([true, false])(
  'a purge that is due before the next round waits a while for the final backup (bucket works: %s)',
  { tags: 'long' },
  async (works) => {
    const site = openSite({ BACKUP_EVERY: '30d', KEEP_DELETED_DAYS: '1' });
    await site.must('PUT', '/admin/tenants/acme', {});
    await write(site, 'acme');
    await site.backUp();
    const { revision } = await site.must('PUT', '/t/acme/v1/kv/order', 'shipped');
    await site.must('DELETE', '/admin/tenants/acme');
    if (!works) site.bucket.before = () => Promise.reject(new Error('down'));
    await site.world.pass((works ? 25 : 31) * hour);
    expect(site.bucket.names('acme/').join().includes(`.r${revision}.`)).toBe(works);
    expect(site.group('acme').status(1).born).toBe(false);
    // The record waits for the purge's marker.
    expect(site.registryKeys('deleted/')).toEqual(works ? [] : ['deleted/acme']);
  },
);

test('a tenant gets its record after an outage of the registry, without another request', {
  tags: 'long',
}, async () => {
  const site = openSite({ MEMBERS: '3' });
  await site.must('PUT', '/admin/tenants/bolt', {});
  await site.keysOf('acme');
  site.group('_system').refuse = () => true;
  await write(site, 'acme');
  await site.world.pass(20 * minute);
  site.group('acme').evictIdle();
  site.group('_system').refuse = () => false;
  await site.world.pass(11 * minute);
  expect(await listed(site, 'include=all')).toContain('acme*');

  const alarms = () => [1, 2, 3].map((slot) => site.group('acme').alarms(slot).fired);
  const before = alarms();
  await site.world.pass(5 * hour);
  expect(alarms()).toEqual(before);
});

test('`default` and an implicit tenant send alerts, and have their use counted', async () => {
  const sent: string[] = [];
  const fetch = async (_: string, init: RequestInit) => {
    const { name, attention } = JSON.parse(String(init.body)).data;
    sent.push(`${name} ${attention}`);
    return new Response(null, { status: 204 });
  };
  const site = openSite({ ALERT_URL: 'https://alerts.example/', ALERTS: { fetch } });
  site.countsUsage = true;
  for (const name of ['acme', 'default']) {
    const group = site.group(name);
    group.settings = { ...group.settings, quotaBytes: 100_000 };
    for (let n = 0; n < 8; n += 1)
      await site.call('PUT', `/t/${name}/v1/kv/${n}`, 'x'.repeat(40_000));
  }
  await site.world.pass(2 * minute);
  expect(sent).toEqual(expect.arrayContaining(['acme full', 'default full']));
  const { items } = await site.must('GET', '/admin/usage?fresh=true');
  expect(items).toMatchObject([{ id: 'acme' }, { id: 'default' }]);
});

describe.for(['registered', 'implicit', 'default'])('the last write to %s is backed up', (name) => {
  test.for(['an outage of the registry', 'a crash of the leader'])(
    'after %s',
    { tags: 'long' },
    async (fault) => {
      const bucket = new Bucket();
      const site = new Deployment(bucket, { OPEN_TENANTS: 'true', MEMBERS: '3' });
      if (name === 'registered') await site.must('PUT', `/admin/tenants/${name}`, {});
      await write(site, name);
      await site.backUp();
      // By then the tenant counts as unchanged.
      await site.world.pass(4 * hour);

      site.group('_system').refuse = () => true;
      const { revision } = await site.must('PUT', `/t/${name}/v1/kv/order`, 'shipped');
      if (fault.includes('crash'))
        for (const slot of [1, 2, 3]) site.group(name).stop(slot, 'crash');
      else await site.world.pass(2 * minute);
      site.group('_system').refuse = () => false;
      await site.world.pass(2 * hour);

      expect(bucket.names(`${name}/`).at(-1)).toContain(`.r${revision}.`);
    },
  );
});

describe.for(['registered', 'implicit', 'new'])('the idle leader of a %s tenant', (name) => {
  test('is lost with its report, and its last write is still backed up', {
    tags: 'long',
  }, async () => {
    const bucket = new Bucket();
    const site = new Deployment(bucket, { OPEN_TENANTS: 'true', MEMBERS: '3' });
    if (name === 'registered') await site.must('PUT', `/admin/tenants/${name}`, {});
    if (name === 'new') await site.call('GET', `/t/${name}/v1/kv/order`);
    else await write(site, name);
    await site.backUp();
    await site.world.pass(4 * hour);

    site.group('_system').refuse = () => true;
    const { revision } = await site.must('PUT', `/t/${name}/v1/kv/order`, 'shipped');
    await site.world.pass(5_000);
    const group = site.group(name);
    const leader = group.leader() as number;
    group.refuse = ({ from, to }) => from === leader || to === leader;
    group.wipe(leader);
    await site.world.pass(2 * minute);
    site.group('_system').refuse = () => false;
    await site.world.pass(2 * hour);
    expect(bucket.names(`${name}/`).at(-1)).toContain(`.r${revision}.`);
  });
});

test("a follower's reminder does not keep an idle tenant busy", { tags: 'long' }, async () => {
  const site = new Deployment(new Bucket(), { OPEN_TENANTS: 'true', MEMBERS: '3' });
  await write(site, 'acme');
  await site.backUp();
  await site.world.pass(10 * minute);
  await write(site, 'acme');
  await site.world.pass(7 * hour);
  let calls = 0;
  site.group('acme').refuse = () => ++calls < 0;
  await site.world.pass(6 * hour);
  expect(calls).toBe(0);
});

function startReplacement(site: Deployment, name: string, slot: number) {
  const env = site.envOf(site.group('_system').instance(1));
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  const request = { size: 3, lost: [slot], wanted: [null, null, 'oc'] };
  return site.world.settle(requestMove(context, name as TenantId, request));
}

test.for([
  ['acme', 'PUT', { adopt: true }],
  ['default', 'PATCH', { labels: { team: 'a' } }],
] as const)(
  '%s keeps its size if it gets a record while its leader is being replaced',
  { tags: 'long' },
  async ([name, method, body]) => {
    const site = openSite({ MEMBERS: '3' });
    await write(site, name);
    // The move then takes longer than the request.
    site.latencyMs = (from, to) => (from > 0 && to > 0 ? 50 : 1);
    const group = site.group(name);
    await startReplacement(site, name, 1);
    while (group.status(1).voters.length < 4) await site.world.pass(10);
    await site.must(method, `/admin/tenants/${name}`, body);
    await site.world.pass(minute);
    const { size, members, attention } = await site.must('GET', `/admin/tenants/${name}`);
    expect([size, members.length, attention]).toEqual([3, 3, undefined]);
  },
);

test('a purge waits for a member that missed its removal', { tags: 'long' }, async () => {
  const site = openSite({ MEMBERS: '3' });
  await write(site, 'acme');
  const group = site.group('acme');
  const holders = () => group.slots.filter((slot) => StateMachine.exists(group.sql(slot)));
  await startReplacement(site, 'acme', 3);
  await site.world.pass(minute);
  const [, , successor = 0] = holders();
  // Every purge wipes the founding slots.
  expect(foundingSlots).not.toContain(successor);
  group.refuse = ({ from, to }) => from === successor || to === successor;
  await startReplacement(site, 'acme', successor);
  await site.world.pass(minute);
  expect(holders()).toHaveLength(4);
  expect((await site.call('DELETE', '/admin/tenants/acme?purge=1')).status).toBe(202);
  await site.world.pass(10 * minute);
  expect(holders()).toEqual([successor]);
  group.refuse = () => false;
  await site.world.pass(hour);
  expect([holders(), site.registryKeys('deleted/')]).toEqual([[], []]);
});
