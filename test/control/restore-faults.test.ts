// @module-tag nightly
/**
 * Restores of the whole deployment during other faults. A restore never reports more success than
 * it achieved.
 */
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { expect, test } from 'vitest';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { commit } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { refuseAfter } from '../sim/storage-refusals.ts';
import { after, captureLog, create, deployed, issue, listed, open, put, read } from './recovery.ts';

const log = captureLog();
const matching = (pattern: string) => expect.stringMatching(pattern);
const unavailable = () => Promise.reject(new Error('unavailable (10043)'));
const denied = () => Promise.reject(new Error('access denied (10003)'));
const newestIn = ({ bucket }: Deployment, folder: string) => bucket.names(folder).at(-1) as string;

/** Each tenant has a backup with its name as the value, and a later one with `new`. */
async function backedUpTwice(names: readonly string[], vars = {}) {
  const lost = await deployed(names, vars);
  await lost.backUp();
  for (const name of names) await put(lost, name, 'new');
  await lost.world.pass(hour);
  return lost;
}

test.each(['database or disk is full', 'disk I/O error'])(
  'a member that fails with "%s" is retried with the same backup',
  async (error) => {
    const next = after(await backedUpTwice(['acme']));
    const sql = next.group('acme').sql(1);
    const { run } = sql;
    let failures = 0;
    sql.run = (query, ...bindings) => {
      if (/^UPDATE kv_reception/.test(query) && failures++ === 0) throw new Error(error);
      run.call(sql, query, ...bindings);
    };
    expect(await next.restore()).toMatchObject({ incomplete: false, items: [] });
    expect([failures > 1, await read(next, 'acme')]).toEqual([true, 'new']);
  },
);

test('a tenant whose disk stays full fails, and a second run restores its newest backup', async () => {
  const next = after(await backedUpTwice(['default']));
  const repair = refuseAfter(next.group('default'), 0, [1], 'database or disk is full');
  expect(await next.restore()).toMatchObject({ incomplete: true, counts: { failed: 1 } });
  expect(log).toContainEqual(matching('the restore of default failed'));
  repair();
  expect(await read(next, 'default')).toBe(503);
  expect(await next.restore()).toMatchObject({ incomplete: false, items: [] });
  expect(await read(next, 'default')).toBe('new');
});

test('an outage of the bucket during the import keeps all tenants closed until it ends', async () => {
  const next = after(await backedUpTwice(['default', 'acme'], open), open);
  await next.must('POST', '/admin/restore', {});
  next.bucket.before = unavailable;
  await next.world.pass(30 * minute);
  expect(await next.must('GET', '/admin/restore')).toMatchObject({
    state: 'running',
    error: matching('unavailable'),
  });
  expect([await read(next, 'default'), await read(next, 'acme')]).toEqual([503, 503]);
  next.bucket.before = () => {};
  await next.world.pass(2 * minute);
  expect(await next.must('GET', '/admin/restore')).toMatchObject({ incomplete: false });
  expect([await read(next, 'default'), await read(next, 'acme')]).toEqual(['new', 'new']);
});

test('an import that cannot continue can be started over, or dismissed', {
  tags: 'long',
}, async () => {
  const lost = await backedUpTwice(['default']);
  for (const isDismissed of [false, true]) {
    const next = new Deployment(new Bucket(lost.bucket.objects), {}, lost);
    await next.must('POST', '/admin/restore', {});
    next.bucket.objects.delete(newestIn(lost, '_registry/'));
    await next.world.pass(3 * minute);
    if (isDismissed) await next.must('DELETE', '/admin/restore');
    else await next.restore();
    expect((await next.restored()).incomplete).toBe(isDismissed);
    expect(await read(next, 'default')).toBe(isDismissed ? 404 : 'new');
  }
});

test('a missing newest backup is named in the plan and in every report', async () => {
  const lost = await backedUpTwice(['acme', 'gone', 'shop']);
  await lost.must('DELETE', '/admin/tenants/gone');
  await lost.world.pass(4 * hour);
  const files = (name: string) => lost.bucket.names(`${name}/`);
  for (const file of [...files('acme').slice(1), ...files('gone')])
    lost.bucket.objects.delete(file);
  const next = after(lost);
  const named = [
    { name: 'acme', result: 'restored', detail: matching('older backup.*r3.snapshot is missing') },
    { name: 'gone', result: 'failed', detail: matching('is missing') },
  ];
  const plan = await next.must('POST', '/admin/restore', { dry_run: true });
  expect(plan.items.filter((one: { incomplete?: true }) => one.incomplete)).toMatchObject(named);
  expect(await next.restore()).toMatchObject({ incomplete: true, items: named });
  expect(await next.restore()).toMatchObject({ incomplete: true, items: named });
  expect([await read(next, 'acme'), await read(next, 'shop')]).toEqual(['acme', 'new']);
});

test.each(['damaged', 'missing', 'denied'])(
  'tenants that only a %s backup of the registry lists are found by their folders',
  { tags: 'long' },
  async (fault) => {
    const lost = await deployed(['acme', 'purged']);
    await lost.backUp();
    await lost.must('DELETE', '/admin/tenants/purged?purge=1');
    await lost.world.pass(hour);
    const intact = lost.bucket.names('_registry/');
    await lost.must('DELETE', '/admin/tenants/acme');
    for (const name of ['acme', 'shop']) await create(lost, name, 'new');
    await lost.world.pass(hour);
    const later = lost.bucket.names('_registry/').filter((name) => !intact.includes(name));
    if (fault === 'denied')
      lost.bucket.before = (_, key) => (later.includes(key) ? denied() : undefined);
    else
      for (const name of later)
        fault === 'damaged' ? lost.bucket.corrupt(name) : lost.bucket.objects.delete(name);
    const next = after(lost);
    const plan = await next.must('POST', '/admin/restore', { dry_run: true });
    expect(plan).toMatchObject({ incomplete: true, counts: { total: 3, restored: 3 } });
    const { incomplete, items } = await next.restore();
    expect([incomplete, items]).toMatchObject([
      true,
      [
        { name: 'acme', detail: matching('does not list it') },
        { name: 'acme', detail: matching('restored as a deleted tenant') },
        { name: 'shop', detail: matching('does not list it') },
      ],
    ]);
    for (const name of ['acme', 'shop']) expect(await read(next, name)).toBe('new');
    expect(await listed(next, '?state=deleted')).toMatchObject([{ id: 'acme' }]);
    expect(await read(next, 'purged')).toBe(404);
  },
);

test('a deployment is found although only its first, empty backup of the registry is left', async () => {
  const lost = await deployed([]);
  await lost.backUp();
  const intact = lost.bucket.names('_registry/');
  await create(lost, 'acme');
  await lost.world.pass(hour);
  for (const name of lost.bucket.names('_registry/'))
    if (!intact.includes(name)) lost.bucket.objects.delete(name);
  const next = after(lost);
  expect(await next.restore()).toMatchObject({ incomplete: true, counts: { restored: 1 } });
  expect(await read(next, 'acme')).toBe('acme');
});

test('if no backup of the registry is intact, the error names options that work', async () => {
  const lost = await backedUpTwice(['acme']);
  for (const name of lost.bucket.names('_registry/')) lost.bucket.corrupt(name);
  const next = after(lost);
  await next.backUp();
  expect((await next.call('POST', '/admin/restore', {})).json.detail).toMatch(
    /with --without-registry$/,
  );
  await next.restore({ without_registry: true });
  expect(await read(next, 'acme')).toBe('new');
});

test('a transient error on the newest backup of the registry does not lead to an older one', async () => {
  const next = after(await backedUpTwice(['acme']));
  const newest = newestIn(next, '_registry/');
  next.bucket.before = (_, key) => (key === newest ? unavailable() : undefined);
  expect((await next.call('POST', '/admin/restore', {})).status).toBe(503);
});

test('a destination that cannot be listed as a whole does not block the known tenants', async () => {
  const next = after(await backedUpTwice(['acme']));
  next.bucket.before = (_, key) => (key === '' ? unavailable() : undefined);
  expect(await next.restore()).toMatchObject({
    incomplete: true,
    warnings: [matching('could not be searched')],
  });
  expect(await read(next, 'acme')).toBe('new');
});

test('a tenant that is deleted and unreachable does not keep the restore from ending', async () => {
  const lost = await backedUpTwice(['gone']);
  await lost.must('DELETE', '/admin/tenants/gone');
  await lost.world.pass(hour);
  const next = after(lost);
  next.group('gone').carry = () => Promise.reject(new Error('unreachable'));
  expect(await next.restore()).toMatchObject({ incomplete: true, counts: { failed: 1 } });
});

test('a tenant whose other members cannot be added is reported until they have joined', async () => {
  const vars = { MEMBERS: '3' };
  const lost = await deployed(['acme'], vars);
  await lost.backUp();
  const next = after(lost, vars);
  const group = next.group('acme');
  const { carry } = group;
  group.carry = (call, serve) =>
    call.to > 1 && group.leader() !== null
      ? Promise.reject(new Error('unreachable'))
      : (carry.call(group, call, serve) as never);
  expect(await next.restore()).toMatchObject({
    incomplete: true,
    items: [{ name: 'acme', result: 'restored', detail: matching('still lacks members') }],
  });
  group.carry = carry;
  await next.world.pass(hour);
  expect(await next.restore()).toMatchObject({ incomplete: false, items: [] });
});

test.each(['POST', 'DELETE'])(
  '%s /admin/restore overwrites an invalid row of a restore',
  async (method) => {
    const next = after(await backedUpTwice(['default']));
    await next.must('GET', '/admin/backups/status');
    const instance = next.group('_system').instance(1);
    instance.begin(0);
    const context = { env: next.envOf(instance), deadline: startDeadline(null, steadyMs()) };
    await next.world.settle(commit(context, { unchanged: [], put: [['restore', '{}']], drop: [] }));
    expect(await read(next, 'default')).toBe(503);
    await (method === 'POST' ? next.restore() : next.must(method, '/admin/restore'));
    expect(await read(next, 'default')).toBe(method === 'POST' ? 'new' : 404);
  },
);

test('an empty destination is named', async () => {
  const next = await deployed(['default']);
  await next.backUp();
  for (const body of [{}, { without_registry: true }])
    expect((await next.call('POST', '/admin/restore', body)).json.detail).toMatch(
      'the destination (the bucket QUORATE_BACKUPS) has no backups',
    );
});

test('a second run with BACKUP_SECRET adds the tokens that the first one left out', {
  tags: 'long',
}, async () => {
  const lost = await deployed(['default', 'acme', 'paused', 'gone']);
  const names = ['default', 'acme'];
  const tokens = [];
  for (const name of [...names, 'paused', 'gone']) tokens.push(await issue(lost, name));
  await lost.backUp();
  await lost.must('PATCH', '/admin/tenants/paused', { state: 'suspended' });
  await lost.must('DELETE', '/admin/tenants/gone');
  await lost.world.pass(hour);
  const next = after(lost, { BACKUP_SECRET: '' });
  expect(await next.restore()).toMatchObject({ incomplete: true, tokens: 'reissue' });
  await put(next, 'acme', 'later');
  Object.assign(next.vars, { BACKUP_SECRET: 'hush' });
  expect(await next.restore()).toMatchObject({
    tokens: 'restored',
    items: [{ name: 'gone', detail: matching('purge it and restore again') }],
  });
  await next.must('DELETE', '/admin/tenants/gone?purge=1&id=gone');
  expect(await next.restore({ revive: ['gone'] })).toMatchObject({ incomplete: false, items: [] });
  expect(await read(next, 'default', tokens[0].token)).toBe('default');
  expect(await read(next, 'acme', tokens[1].token)).toBe('later');
  await next.must('DELETE', `/t/acme/v1/tokens/${tokens[1].id}`);
  await next.restore();
  expect(await read(next, 'acme', tokens[1].token)).toBe(401);
});

test.each([
  ['failed', denied, { ...open, MEMBERS: '3' }],
  ['is being retried', unavailable, {}],
])(
  'a tenant that %s is still closed after a deletion and an undeletion',
  async (_, fault, vars) => {
    const lost = await deployed(['acme'], vars);
    await lost.backUp();
    const next = after(lost, vars);
    next.bucket.before = (_, key) => (key.startsWith('acme/') ? fault() : undefined);
    await next.must('POST', '/admin/restore', {});
    await next.world.pass(20_000);
    await next.must('DELETE', '/admin/tenants/acme');
    await next.world.pass(3 * minute);
    expect(await next.call('POST', '/admin/tenants/acme/undelete', { id: 'acme' })).toMatchObject({
      status: 202,
      json: { state: 'creating' },
    });
    await next.world.pass(3 * minute);
    for (const _ of [1, 2]) expect(await read(next, 'acme')).not.toBe(404);
    expect(await read(next, 'acme')).toBe(503);
    expect(await next.restored()).toMatchObject({ incomplete: true, counts: { failed: 1 } });
    next.bucket.before = () => {};
    expect(await next.restore()).toMatchObject({ incomplete: false, items: [] });
    expect(await read(next, 'acme')).toBe('acme');
  },
);

test('a run with a different --at reports the tenants that it leaves unchanged', async () => {
  const lost = await backedUpTwice(['acme']);
  const next = after(lost);
  await next.restore();
  const at = new Date(lost.world.now - 30 * minute).toISOString();
  expect(await next.restore({ at })).toMatchObject({
    incomplete: true,
    items: [{ name: 'acme', detail: matching('restored from .*r3.*--replace') }],
  });
});

test('the backups that version 0.2.0 wrote are restored with their settings and tokens', async () => {
  // The bucket of a simulated deployment of that version, with the tokens that it issued.
  const file = readFileSync(`${import.meta.dirname}/released/bucket-0.2.0.json.gz`);
  const { lostAtMs, tokens, files } = JSON.parse(gunzipSync(file).toString());
  const objects = Object.entries<string>(files).map(([name, data]): [string, Uint8Array] => [
    name,
    Buffer.from(data, 'base64'),
  ]);
  const next = new Deployment(new Bucket(objects), open, { world: { now: lostAtMs } } as never);
  expect(await next.restore()).toMatchObject({ incomplete: false, counts: { restored: 4 } });
  await read(next, 'acme');
  for (const name of ['default', 'acme', 'wild'])
    expect(await read(next, name, tokens[name])).toBe(name);
  expect(await listed(next)).toMatchObject([{ name: 'acme', labels: { plan: 'gold' } }]);
  expect(await listed(next, '?state=deleted')).toMatchObject([{ id: 'acme' }]);
});
