// @module-tag nightly
/** An erasure removes one customer's tenants and backups, and nobody else's. */
import { describe, expect, test } from 'vitest';
import { connectAdmin } from '../../client/entries/admin.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { commit } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { type Deployment, minute } from '../sim/disaster.ts';
import {
  captureLog,
  create,
  deployed,
  listed,
  open,
  put,
  read,
  after as successorOf,
} from './recovery.ts';

captureLog();
const acme = '/admin/tenants/acme';
const complete = { pending: false, remaining: [], unproven: [] };

const erase = (site: Deployment, id: string, more = {}) =>
  site.must('POST', '/admin/erasures', { id, ...more });
const filesOf = (site: Deployment) => [
  ...site.bucket.names('acme.'),
  ...site.bucket.names('acme/'),
];
const backUp = (site: Deployment) =>
  site.must('POST', '/admin/backups').then(() => site.world.pass(20_000));

async function restore(site: Deployment): Promise<string> {
  await site.must('POST', `${acme}/restore`, { backup: filesOf(site)[0], replace: true });
  await put(site, 'acme', 'restored');
  return (await site.must('GET', acme)).id;
}

async function expectErased(site: Deployment) {
  await site.world.pass(5 * minute);
  const rows = site.registryKeys().filter((key) => /^(tenants\/acme|deleted|erasures)/.test(key));
  expect([await read(site, 'acme'), rows, filesOf(site)]).toEqual([404, [], []]);
}

describe.each([
  ['that is its name', {}],
  ['that is generated', { jurisdiction: 'eu' }],
])('an ID %s', (_, settings) => {
  const vars = { BACKUP_OUTSIDE_JURISDICTION: 'eu' } as never;
  async function signUp() {
    const site = await deployed([], vars);
    await create(site, 'acme', 'first', settings);
    await site.backUp();
    expect(filesOf(site)).not.toEqual([]);
    return { site, id: (await site.must('GET', acme)).id as string };
  }

  test.each([
    'back up',
    'delete, back up',
    'purge',
    'restore, back up, restore, back up',
    'restore, back up, restore, purge copies, back up, purge',
    'purge, restore, back up',
  ])('erases everything after: %s', async (names) => {
    const { site, id } = await signUp();
    const steps: Record<string, (site: Deployment) => Promise<unknown>> = {
      restore,
      'back up': backUp,
      delete: () => site.must('DELETE', acme),
      purge: () => site.must('DELETE', `${acme}?purge=1`),
      async 'purge copies'() {
        for (const copy of await listed(site, '?state=deleted'))
          await site.must('DELETE', `${acme}?purge=1&id=${copy.id}`);
      },
    };
    for (const name of names.split(', ')) await (steps[name] ?? expect.unreachable)(site as never);
    const deleted_files = filesOf(site).length;
    expect(deleted_files).toBeGreaterThan(0);
    expect(await erase(site, id)).toMatchObject({ ...complete, id, deleted_files });
    expect(await erase(site, id)).toMatchObject({ ...complete, purged: [], deleted_files: 0 });
    await expectErased(site);
    expect(await erase(site, id)).toMatchObject(complete);
  });

  test.each(['earlier', 'later'])(
    'spares a clone and the %s holder of the name',
    async (spared) => {
      const { site, id } = await signUp();
      await site.must('POST', `${acme}/clone`, { as: 'acme-2' });
      await site.must('DELETE', acme);
      await create(site, 'acme', 'second');
      await backUp(site);
      const second = (await site.must('GET', acme)).id;
      const kept = filesOf(site).filter((file) => file.includes(second) === (spared === 'later'));
      // Not even an explicit ID selects backups that are known to be someone else's.
      const backups = kept.map((file) => file.replace(/\/.*(\.g\w+)\..*/, '$1'));
      expect(await erase(site, spared === 'later' ? id : second, { backups })).toMatchObject(
        complete,
      );
      await site.world.pass(5 * minute);
      expect(filesOf(site)).toEqual(kept);
      if (spared === 'earlier') await site.must('POST', `${acme}/undelete`, { id });
      expect(await read(site, 'acme')).toBe(spared === 'later' ? 'second' : 'first');
      expect([await read(site, 'acme-2'), ...site.bucket.names('acme-2')]).toEqual([
        'first',
        expect.stringMatching(/\.snapshot$/),
        expect.stringContaining('.keep-until-'),
      ]);
    },
  );

  test('erases the backups that a disaster recovery has restored', async () => {
    const { site: lost, id } = await signUp();
    await restore(lost);
    await backUp(lost);
    const site = successorOf(lost, vars);
    await site.restore();
    await site.backUp();
    expect(await erase(site, id)).toMatchObject(complete);
    await expectErased(site);
  });

  test('stays erased in a disaster recovery', async () => {
    const { site: lost, id } = await signUp();
    await restore(lost);
    await erase(lost, id);
    const site = successorOf(lost, vars);
    expect(await site.restore()).toMatchObject({ incomplete: false });
    expect(await erase(site, id)).toMatchObject(complete);
    await expectErased(site);
  });

  test('is erased completely or not at all, wherever the router crashes', async () => {
    for (let calls = 0, response = null; response === null; calls += 3) {
      const { site, id } = await signUp();
      await restore(site);
      const request = site.request('POST', '/admin/erasures', { id });
      site.crashRouterAfter(calls);
      response = await site.world.settle(request);
      site.crashRouterAfter(Infinity);
      await site.world.pass(5 * minute);
      const audit = JSON.stringify(await site.must('GET', '/admin/audit'));
      if (audit.includes('tenant-erase')) await expectErased(site);
      else expect(await read(site, 'acme')).toBe('restored');
      if (response) expect(calls).toBeGreaterThan(20);
    }
  });

  test('lists the backups of a copy that 0.7.0 has purged', async () => {
    const { site, id } = await signUp();
    const middle = await restore(site);
    await backUp(site);
    await restore(site);
    await site.must('DELETE', `${acme}?purge=1&id=${middle}`);
    const instance = site.group('_system').instance(1);
    const context = { env: site.envOf(instance), deadline: startDeadline(null, steadyMs()) };
    await site.world.settle(
      commit(context, { unchanged: [], put: [], drop: site.registryKeys('former/') }),
    );
    const { unproven } = await erase(site, id);
    expect(unproven).toMatchObject([{ backup: expect.stringContaining(middle) }]);
    expect(await erase(site, id, { backups: [unproven[0].id] })).toMatchObject(complete);
    await expectErased(site);
  });
});

test("another deployment's backups are deleted only by their ID", async () => {
  const lost = await deployed(['acme', 'other']);
  await lost.backUp();
  const foreign = filesOf(lost);
  const site = successorOf(lost);
  const { unproven } = await erase(site, 'acme');
  await create(site, 'acme', 'new');
  await site.backUp();
  await site.world.pass(5 * minute);
  expect(await erase(site, 'acme')).toMatchObject({ purged: ['acme'], deleted_files: 1, unproven });
  await site.world.pass(5 * minute);
  expect(filesOf(site)).toEqual(foreign);
  await erase(site, 'acme', { backups: [unproven[0].id] });
  await expectErased(site);
  const backups = [(await erase(site, 'other')).unproven[0].id];
  expect(await erase(site, 'other', { backups })).toMatchObject({ ...complete, deleted_files: 1 });
});

test.each(['delete', 'list'])(
  'reports a bucket that refuses to %s, and finishes later',
  async (refused) => {
    const site = await deployed(['acme']);
    await site.backUp();
    await put(site, 'acme', 'newer');
    await backUp(site);
    const [locked] = filesOf(site);
    site.bucket.before = (operation, key) => {
      if (operation === refused && locked?.startsWith(key)) throw new Error('locked (10069)');
    };
    const remaining = [{ kind: 'backups', detail: expect.stringContaining('locked') }];
    expect(await site.call('POST', '/admin/erasures', { id: 'acme' })).toMatchObject({
      status: 202,
      json: {
        pending: true,
        purged: ['acme'],
        // The newer backup, and the marks of both.
        deleted_files: refused === 'delete' ? 3 : 0,
        remaining,
      },
    });
    await site.world.pass(2 * minute);
    expect((await site.must('GET', '/admin/jobs?failing=1')).items).toMatchObject([
      { kind: 'erasure' },
    ]);
    site.bucket.before = () => {};
    await site.world.pass(5 * minute);
    await expectErased(site);
  },
);

test('a group that is down delays only its own purge', async () => {
  const site = await deployed(['acme']);
  await site.backUp();
  const id = await restore(site);
  site.group(id).refuse = () => true;
  expect(await erase(site, id)).toMatchObject({
    purged: ['acme'],
    // The restored backup and its mark.
    deleted_files: 2,
    remaining: [{ kind: 'tenant', id }],
  });
  site.group(id).refuse = () => false;
  await site.world.pass(5 * minute);
  await expectErased(site);
});

test('deletes a first backup that is written after the purge', async () => {
  const site = await deployed(['other']);
  await site.backUp();
  await create(site, 'acme');
  site.bucket.before = async (operation, key) => {
    if (operation === 'put' && key.startsWith('acme/')) await site.sleep(15_000);
  };
  await site.must('POST', '/admin/backups');
  await site.world.pass(8_000);
  await erase(site, 'acme');
  await site.world.pass(20_000);
  expect(filesOf(site)).toHaveLength(1);
  await expectErased(site);
});

test('erases an implicit tenant', async () => {
  const site = await deployed([], open);
  await put(site, 'acme', 'implicit');
  await site.world.pass(minute);
  await site.backUp();
  expect(await erase(site, 'acme')).toMatchObject({ ...complete, deleted_files: 1 });
  await expectErased(site);
});

test('refuses unknown IDs, default, a wrong name and operator tokens', async () => {
  const site = await deployed(['acme']);
  const { token } = await site.must('POST', '/admin/tokens', { scope: 'tenants:write' });
  for (const [body, status, bearer] of [
    [{ id: 'nobody' }, 404],
    [{ id: `_${'a'.repeat(32)}` }, 404],
    [{ id: `_${'a'.repeat(32)}`, name: 'acme' }, 404],
    [{ id: 'default' }, 400],
    [{ id: '_system' }, 400],
    [{ id: 'acme', name: 'other' }, 400],
    [{ id: 'acme', backups: ['acme/'] }, 400],
    [{ id: 'acme' }, 403, token],
  ])
    expect([body, (await site.call('POST', '/admin/erasures', body, bearer)).status]).toEqual([
      body,
      status,
    ]);
  expect(await read(site, 'acme')).toBe('acme');
});

test("the client names a customer's copies, purges them by ID, and erases", async () => {
  const site = await deployed(['acme']);
  await site.must('DELETE', acme);
  await create(site, 'acme');
  const first = (await site.must('GET', acme)).id;
  const { id } = await site.must('POST', `${acme}/replace`);
  const fetch = (url: string, init?: RequestInit) => site.stream(new Request(url, init));
  const { tenants } = connectAdmin({ fetch }, { token: 'secret' });
  const steps = async () => {
    expect(await tenants.delete('acme')).toEqual({ pending: false, copies: [id, first] });
    await expect(tenants.delete('acme', { purge: true })).rejects.toThrow(first);
    expect(await tenants.delete('acme', { purge: true, id })).toEqual({
      pending: false,
      copies: [first],
    });
    await expect(tenants.erase('acme' as never)).rejects.toThrow('it accepts id');
    expect(await tenants.erase({ id })).toMatchObject({ ...complete, purged: [first] });
  };
  await site.world.settle(steps());
  expect(await listed(site, '?state=deleted')).toMatchObject([{ id: 'acme' }]);
});

test("the audit log keeps no value of an erased customer's labels", async () => {
  const site = await deployed([]);
  await create(site, 'acme', 'v', { labels: { owner: 'user-4711' } });
  await site.must('PATCH', acme, { labels: { email: 'ann@example.com' } });
  await erase(site, 'acme');
  const log = JSON.stringify(await site.must('GET', '/admin/audit'));
  expect(log).toMatch(/"email".*"owner"|"owner".*"email"/);
  expect(log).not.toMatch(/user-4711|ann@example/);
});

describe.each(['a free name', 'a tenant that was created again'])(
  "a customer's file that is uploaded into %s",
  (target) => {
    async function uploaded() {
      const site = await deployed(['acme']);
      await site.backUp();
      const body = site.bucket.objects.get(filesOf(site)[0] as string) as Uint8Array;
      await site.must('DELETE', acme);
      if (target !== 'a free name') await site.must('PUT', acme, {});
      const upload = { method: 'POST', headers: { authorization: 'Bearer secret' }, body };
      expect((await site.world.settle(site.fetch('/t/acme/v1/restore', upload)))?.status).toBe(201);
      await backUp(site);
      const { origin } = await site.must('GET', acme);
      const { status, json } = await site.call('POST', '/admin/erasures', { id: 'acme' });
      expect([status, json.detail]).toEqual([409, expect.stringContaining(`erase ${origin.id}`)]);
      return { site, copy: origin.id };
    }

    test('stops the erasure until it is erased too', async () => {
      const { site, copy } = await uploaded();
      expect(await erase(site, copy)).toMatchObject(complete);
      expect(await erase(site, 'acme')).toMatchObject(complete);
      await expectErased(site);
    });

    test('stays if the operator keeps it', async () => {
      const { site, copy } = await uploaded();
      expect(await erase(site, 'acme', { keep: [copy] })).toMatchObject(complete);
      await site.world.pass(5 * minute);
      expect([await read(site, 'acme'), site.bucket.names('acme/')]).toEqual(['acme', []]);
    });

    test('leaves unproven backups if it is only purged', async () => {
      const { site } = await uploaded();
      await site.must('DELETE', `${acme}?purge=1`);
      expect((await erase(site, 'acme')).unproven).not.toEqual([]);
    });
  },
);
