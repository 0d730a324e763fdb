// @module-tag long
/** Tests what is recovered when a deployment is lost and restored from its backups. */
import { expect, test } from 'vitest';
import { revisionsPerMs } from '../../src/common/keys/revision-floor.ts';
import { ownIdOf } from '../../src/control/tenants/own.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { after, captureLog, create, deployed, issue, listed, open, put, read } from './recovery.ts';

const log = captureLog();

test('every tenant returns with its id, state, settings, usage and tokens', {
  tags: 'long',
}, async () => {
  const lost = await deployed(['default', 'paused', 'gone']);
  await create(lost, 'acme', 'former', { size: 3 });
  await lost.backUp();
  await lost.must('DELETE', '/admin/tenants/acme');
  await lost.must('DELETE', '/admin/tenants/gone');
  await create(lost, 'acme', 'new', { size: 3, labels: { plan: 'gold' }, quota_bytes: 2 ** 21 });
  await lost.must('PATCH', '/admin/tenants/paused', { state: 'suspended' });
  const [kept, revoked] = [await issue(lost, 'acme'), await issue(lost, 'acme')];
  await lost.must('DELETE', `/t/acme/v1/tokens/${revoked.id}`);
  const billing = await lost.must('POST', '/admin/tokens', { scope: 'tenants:read' });
  const day = {
    day: Math.floor(Date.now() / (24 * hour)),
    life: 'x',
    requests: 7,
    rowsWritten: 1,
    awakeMs: 0,
  };
  const use = { id: 'paused', name: 'paused', bytes: 5, days: [day] };
  await lost.world.settle(reportUsage(lost.envOf(lost.group('_system').instance(1)), use));
  await lost.world.pass(hour);
  const state = async (site: Deployment) => [
    ...[await listed(site), await listed(site, '?state=deleted')],
    ...[
      await site.must('GET', '/admin/usage'),
      await site.keysOf('acme'),
      await site.keysOf('default'),
    ],
  ];
  const before = await state(lost);
  const clear = Buffer.concat([...lost.bucket.objects.values()]).toString('latin1');
  for (const secret of [kept.id, billing.id, 'token-keys']) expect(clear).not.toContain(secret);

  const next = after(lost);
  expect(await read(next, 'default')).toBe(404);
  // An empty tenant that a provisioning script has created, and a signing key with the lost key's number.
  await next.must('PUT', '/admin/tenants/acme');
  const own = await next.must('POST', '/admin/tokens', { scope: 'tenants:read' });
  expect(await next.restore()).toMatchObject({
    tokens: 'restored',
    counts: { total: 5, restored: 5 },
    items: [],
  });
  expect(await state(next)).toEqual(before);
  expect([await read(next, 'acme', kept.token), await read(next, 'acme', revoked.token)]).toEqual([
    'new',
    401,
  ]);
  expect([await read(next, 'paused'), await read(next, 'gone')]).toEqual([403, 404]);
  for (const { token } of [billing, own])
    await next.must('GET', '/admin/tenants', undefined, token);
  await next.must('POST', '/admin/tenants/gone/undelete', { id: 'gone' });
  expect(await read(next, 'gone')).toBe('gone');
  expect(await next.restore()).toMatchObject({ counts: { restored: 5 } });
});

test('a tenant gets its replicas and local reads back', async () => {
  const lost = await deployed([]);
  await create(lost, 'acme', 'near', { size: 1, replicas: ['oc'], local_reads: true });
  await lost.backUp();
  const next = after(lost);
  expect(await next.restore()).toMatchObject({ counts: { restored: 1 } });
  await next.world.pass(2 * minute);
  const { learners, localReads } = next.group('acme').status(1);
  expect([learners, localReads?.isSettled, await read(next, 'acme')]).toEqual([
    [877],
    true,
    'near',
  ]);
});

test('a dry run and a wrong secret change nothing, and a tenant with data is skipped', async () => {
  const lost = await deployed(['acme', 'shop']);
  await lost.backUp();
  const wrong = after(lost, { BACKUP_SECRET: 'other' });
  expect((await wrong.call('POST', '/admin/restore', {})).json.detail).toMatch(
    'BACKUP_SECRET is not',
  );
  expect(wrong.newestOf('_system')).toBe(null);

  const next = after(lost);
  await create(next, 'shop', 'mine');
  await next.world.pass(minute);
  const { revision } = next.newestOf('_system') ?? {};
  const skipped = { name: 'shop', result: 'skipped', detail: expect.stringMatching('written to') };
  expect((await next.must('POST', '/admin/restore', { dry_run: true })).items).toMatchObject([
    { name: 'acme', result: 'restored', backup: lost.bucket.names('acme/')[0] },
    skipped,
  ]);
  expect([next.newestOf('_system')?.revision, next.newestOf('acme')]).toEqual([revision, null]);
  expect((await next.restore()).items).toMatchObject([skipped]);
  expect([await read(next, 'acme'), await read(next, 'shop')]).toEqual(['acme', 'mine']);
  // A second plan must not advise the operator to purge a tenant that has been restored.
  expect((await next.must('POST', '/admin/restore', { dry_run: true })).items).toMatchObject([
    { name: 'acme', result: 'restored', detail: expect.stringMatching('already been restored') },
    skipped,
  ]);
  // The operator chooses the backup over the new data.
  await next.must('DELETE', '/admin/tenants/shop?purge=1');
  expect((await next.restore({ revive: ['shop'] })).counts).toMatchObject({ restored: 2 });
  expect(await read(next, 'shop')).toBe('shop');
});

test('the plan shows which tenants stay deleted or suspended, and --at must not be too early', async () => {
  const lost = await deployed(['acme', 'paused']);
  await lost.backUp();
  await lost.must('DELETE', '/admin/tenants/acme');
  await create(lost, 'acme', 'new');
  await lost.must('PATCH', '/admin/tenants/paused', { state: 'suspended' });
  await lost.world.pass(hour);
  const next = after(lost);
  const { items } = await next.must('POST', '/admin/restore', { dry_run: true });
  expect(items.map(({ name, detail }: Record<string, string>) => [name, detail])).toEqual([
    ['acme', undefined],
    ['paused', 'it stays suspended'],
    ['acme', 'the deleted copy with the ID acme stays deleted'],
  ]);
  const at = new Date(next.world.now - 24 * hour).toISOString();
  expect((await next.call('POST', '/admin/restore', { at })).json.detail).toMatch(
    'choose a later --at',
  );
});

test('without BACKUP_SECRET, the status and the restore warn that tokens have to be reissued', async () => {
  const lost = await deployed(['acme'], { BACKUP_SECRET: '' });
  const { token } = await issue(lost, 'acme');
  await lost.backUp();
  const warnings = [expect.stringMatching('have to be reissued')];
  expect(await lost.must('GET', '/admin/backups/status')).toMatchObject({
    tokens: 'omitted',
    warnings,
  });
  const next = after(lost);
  expect(await next.restore()).toMatchObject({ tokens: 'reissue', warnings });
  expect([await read(next, 'acme'), await read(next, 'acme', token)]).toEqual(['acme', 401]);
});

test('an idle deployment writes nothing, until a token is revoked or a lease is granted', async () => {
  const lost = await deployed(['default', 'acme'], { ...open, BACKUP_KEEP: '2 hourly' });
  await put(lost, 'wild', 'wild');
  const names = ['default', 'acme', 'wild'];
  const tokens = [];
  for (const name of names) tokens.push(await issue(lost, name));
  await lost.backUp();
  await lost.world.pass(4 * hour);
  const written: string[] = [];
  lost.bucket.before = (operation, key) =>
    void (operation === 'put' && written.push(key.split('/')[0] ?? ''));
  for (const name of ['acme', 'wild']) lost.group(name).traffic.length = 0;
  await lost.world.pass(3 * hour);
  expect([written, lost.group('acme').traffic, lost.group('wild').traffic]).toEqual([[], [], []]);
  expect(lost.bucket.names('_registry/')).toHaveLength(2);

  for (const [at, name] of names.entries())
    await lost.must('DELETE', `/t/${name}/v1/tokens/${tokens[at].id}`);
  await lost.world.pass(4 * hour);
  written.length = 0;
  for (const name of names) await lost.must('POST', `/t/${name}/v3/lease/grant`, { TTL: 1e6 });
  await lost.world.pass(hour);
  expect(written.sort()).toEqual(['_registry', ...names].sort());
  const next = after(lost, open);
  await next.restore();
  for (const [at, name] of names.entries())
    expect([await read(next, name), await read(next, name, tokens[at].token)]).toEqual([name, 401]);
  expect((await listed(next)).map(({ name }: { name: string }) => name)).toEqual(['acme']);
});

test("the empty deployment's own backups are never chosen, also after a disaster during the restore", async () => {
  const first = await deployed(['default', 'acme', 'shop'], open);
  await first.backUp();
  const second = after(first, open);
  await read(second, 'default');
  await second.backUp();
  expect((await second.must('GET', '/admin/backups/status')).started_empty).not.toBe(null);
  expect(log).toEqual([expect.stringMatching('started empty.*tenants restore --all')]);
  const { items } = await second.must('GET', '/admin/backups');
  expect(items.map(({ tenant, owner }: Record<string, string>) => `${tenant} ${owner}`)).toEqual([
    ...['acme former', 'default current', 'default former', 'shop former'],
  ]);
  second.bucket.before = (_, key) => (key.startsWith('shop/') ? new Promise(() => {}) : undefined);
  await second.must('POST', '/admin/restore', {});
  await second.world.pass(5_000);
  // A tenant serves as soon as it is restored. A tenant that is still waiting is neither created
  // nor read as empty.
  expect([await read(second, 'acme'), await read(second, 'shop')]).toEqual(['acme', 503]);
  expect((await second.call('PUT', '/t/shop/v1/kv/a', 'x')).status).toBeGreaterThanOrEqual(503);
  await put(second, 'unrelated', 'x');

  second.bucket.before = () => {};
  const third = after(second, open);
  expect((await third.restore()).counts).toMatchObject({ total: 3, restored: 3 });
  expect([await read(third, 'default'), await read(third, 'shop')]).toEqual(['default', 'shop']);
  expect((await third.must('GET', '/admin/backups/status')).started_empty).toBe(null);
});

test('the operator chooses among several deployments, and no revision is ever reused', async () => {
  const revisionOf = (site: Deployment) => site.newestOf('acme')?.revision ?? 0;
  const first = await deployed(['acme']);
  await first.backUp();
  const [firstId, at] = [
    (await first.must('GET', '/admin/backups/status')).deployment,
    new Date().toISOString(),
  ];
  await put(first, 'acme', 'later');
  await first.world.pass(hour);
  const second = after(first);
  await second.restore({ at });
  expect(await read(second, 'acme')).toBe('acme');
  const watch = await second.call('POST', '/t/acme/v3/kv/range', { key: 'YQ==', revision: 2 });
  expect(watch.json.message).toMatch('compacted');
  await put(second, 'acme', 'second');
  await second.world.pass(hour);

  const third = after(second);
  const { status, json } = await third.call('POST', '/admin/restore', {});
  expect([status, json.candidates]).toMatchObject([
    409,
    [{ restored_from: firstId }, { deployment: firstId }],
  ]);
  await third.restore({ deployment: firstId });
  expect(await read(third, 'acme')).toBe('later');
  const fourth = after(third);
  await fourth.restore({ deployment: json.candidates[0].deployment });
  expect(await read(fourth, 'acme')).toBe('second');
  expect(revisionOf(third) - revisionOf(second)).toBeGreaterThan(revisionsPerMs * hour);
  expect(revisionOf(fourth) - revisionOf(third)).toBeGreaterThan(revisionsPerMs * minute);
  expect(revisionOf(fourth)).toBeLessThan(2 ** 45);
});

test("an interrupted round's backups are used, and a tenant that it never reached is reported", async () => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  await put(lost, 'acme', 'newer');
  for (const name of ['fresh', 'unsaved']) await create(lost, name);
  let registries = 0;
  lost.bucket.before = (operation, key) => {
    if (operation === 'put' && key.startsWith('_registry/')) registries += 1;
    return operation === 'put' && (registries > 1 || key.startsWith('unsaved/'))
      ? new Promise(() => {})
      : undefined;
  };
  await lost.world.pass(hour);
  lost.bucket.before = () => {};
  const next = after(lost);
  expect((await next.restore()).items).toMatchObject([
    { name: 'unsaved', result: 'failed', detail: 'it has no backup' },
  ]);
  expect([
    await read(next, 'acme'),
    await read(next, 'fresh'),
    await read(next, 'unsaved'),
  ]).toEqual(['newer', 'fresh', 503]);
  await next.must('DELETE', '/admin/restore');
  await next.world.pass(minute);
  await put(next, 'unsaved', 'anew');
});

test('requests for an unrestored tenant return the reason, and only a restore finishes it', async () => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  const next = after(lost);
  const expectRefusals = async (detail: string) => {
    for (const [method, path, body] of [
      ['GET', '/t/acme/v1/kv/a', undefined],
      ['PUT', '/admin/tenants/acme', {}],
      ['PATCH', '/admin/tenants/acme', { labels: { plan: 'gold' } }],
      ['POST', '/admin/tenants/acme/clone', { as: 'copy' }],
    ] as const)
      expect(await next.call(method, path, body)).toMatchObject({
        status: 503,
        json: { detail: expect.stringMatching(detail), outcome: 'not-applied' },
      });
    const own = ownIdOf(next.envOf(next.group('_system').instance(1)), 'acme');
    expect(await next.world.settle(Promise.resolve(own).catch(String))).toMatch(RegExp(detail));
  };
  next.bucket.before = (_, key) => {
    if (key.startsWith('acme/')) throw new Error('unavailable (10043)');
  };
  await next.must('POST', '/admin/restore', {});
  await next.world.pass(10_000);
  await expectRefusals('acme is being restored');
  await next.restored();
  await expectRefusals('acme could not be restored.*quorate tenants restore --all.*--dismiss');
  expect(await listed(next, '?attention=1')).toMatchObject([{ attention: ['unfinished'] }]);
  next.bucket.before = () => {};
  await next.restore();
  expect(await read(next, 'acme')).toBe('acme');
});

test('requests that do not need the registry also report that a tenant is not restored', async () => {
  const lost = await deployed(['default', 'acme'], open);
  await lost.backUp();
  const next = after(lost, { ...open, MEMBERS: '3' });
  next.bucket.before = (_, key) => {
    if (/^(acme|default)\//.test(key)) throw new Error('access denied (10003)');
  };
  await next.restore();
  const detail = expect.stringMatching('has not been restored');
  for (const name of ['default', 'acme'])
    for (const [method, body] of [['GET'], ['PUT', 1]] as const)
      expect(await next.call(method, `/t/${name}/v1/kv/a`, body)).toMatchObject({
        status: 503,
        json: { code: 'no-leader', detail, outcome: 'not-applied' },
      });
});

test("a tenant with a jurisdiction is restored from that jurisdiction's destination", async () => {
  const eu = new Bucket();
  const vars = { BACKUPS_EU: eu.binding(), MEMBERS: '3' };
  const lost = await deployed(['acme'], vars);
  await create(lost, 'bank', 'former', { jurisdiction: 'eu' });
  await lost.backUp();
  await lost.must('DELETE', '/admin/tenants/bank');
  await create(lost, 'bank', 'current', { jurisdiction: 'eu', labels: { plan: 'gold' } });
  const { token } = await issue(lost, 'bank');
  await lost.world.pass(hour);
  const before = [await listed(lost), await listed(lost, '?state=deleted')];
  expect(before.flat()).toHaveLength(3);

  const next = after(lost, vars);
  eu.before = () => Promise.reject(new Error('access denied (10003)'));
  const partial = { incomplete: true, warnings: [expect.stringMatching('jurisdiction eu')] };
  expect(await next.must('POST', '/admin/restore', { dry_run: true })).toMatchObject(partial);
  expect(await next.restore()).toMatchObject(partial);
  expect(await read(next, 'acme')).toBe('acme');
  eu.before = () => {};
  expect(await next.restore()).toMatchObject({ incomplete: false, counts: { restored: 3 } });
  expect([await listed(next), await listed(next, '?state=deleted')]).toEqual(before);
  expect(await read(next, 'bank', token)).toBe('current');
  await next.world.pass(hour);
  expect(lost.bucket.names('bank')).toEqual([]);
});

test('a tenant whose jurisdiction does not exist here fails, and can be deleted', async () => {
  const vars = { BACKUPS_EU: new Bucket().binding() };
  const lost = await deployed([], vars);
  await create(lost, 'bank', 'bank', { jurisdiction: 'eu' });
  await lost.backUp();
  const next = after(lost, vars);
  next.hasJurisdictions = false;
  expect((await next.restore()).items).toMatchObject([{ name: 'bank', result: 'failed' }]);
  expect((await next.call('DELETE', '/admin/tenants/bank')).status).toBe(204);
  await next.world.pass(10 * minute);
  expect((await next.must('GET', '/admin/jobs?failing=1')).items).toEqual([]);
  expect(await read(next, 'bank')).toBe(404);
});

test("a repeated restore does not give a name's new owner the data of a restored tenant", async () => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  const next = after(lost);
  await next.restore();
  await next.must('DELETE', '/admin/tenants/acme?purge=1');
  const { id } = await next.must('PUT', '/admin/tenants/acme');
  const { items } = await next.must('POST', '/admin/restore', { dry_run: true });
  await next.restore();
  expect([await next.keysOf('acme'), await listed(next)]).toMatchObject([[], [{ id }]]);
  expect(items).toMatchObject([{ detail: expect.stringMatching('will not be changed') }]);
});

test.each(['', '?purge=1'])(
  'a tenant that failed and was deleted (%s) does not return after the next disaster',
  async (query) => {
    const lost = await deployed(['acme', 'shop']);
    await lost.backUp();
    const next = after(lost);
    next.bucket.before = (_, key) => {
      if (/^(acme|shop)\//.test(key)) throw new Error('access denied (10003)');
    };
    expect((await next.restore()).counts.failed).toBe(2);
    next.bucket.before = () => {};
    for (const name of ['acme', 'shop'])
      await next.must('DELETE', `/admin/tenants/${name}${query}`);
    await create(next, 'acme', 'new customer');
    await next.world.pass(hour);
    const { deployment } = await next.must('GET', '/admin/backups/status');
    const third = after(next);
    await third.restore({ deployment });
    expect([await read(third, 'acme'), await read(third, 'shop')]).toEqual(['new customer', 404]);
  },
);

test('a restore falls back from corrupt backups to older ones, and retries a failing bucket', async () => {
  const lost = await deployed(['acme', 'shop', 'zoo']);
  await lost.backUp();
  await put(lost, 'acme', 'newer');
  await lost.world.pass(hour);
  const { bucket } = lost;
  for (const folder of ['acme/', '_registry/'])
    bucket.corrupt(bucket.names(folder).at(-1) as string);
  const next = after(lost);
  const untilMs = next.world.now + 2 * minute;
  bucket.before = (_, key) => {
    if (key.startsWith('shop/') && Date.now() < untilMs) throw new Error('unavailable (10043)');
    if (key.startsWith('zoo/')) throw new Error('access denied (10003)');
  };
  expect(await next.restore()).toMatchObject({
    warnings: [expect.stringMatching('_registry/.*checksum')],
    items: [
      {
        name: 'acme',
        result: 'restored',
        detail: expect.stringMatching('an older backup.*checksum'),
      },
      { name: 'zoo', result: 'failed', detail: expect.stringMatching('access denied') },
    ],
  });
  expect([await read(next, 'acme'), await read(next, 'shop'), await read(next, 'zoo')]).toEqual([
    'acme',
    'shop',
    503,
  ]);
  // This deployment's backups still lead to the tenant that it lacks.
  await next.world.pass(minute);
  bucket.before = () => {};
  const { deployment } = await next.must('GET', '/admin/backups/status');
  const third = after(next);
  await third.restore({ deployment });
  expect(await read(third, 'zoo')).toBe('zoo');
});

test('a large tenant is loaded from a slow bucket in several steps', { tags: 'long' }, async () => {
  const lost = await deployed(['acme']);
  for (let n = 0; n < 8; n += 1) await lost.must('PUT', `/t/acme/v1/kv/${n}`, 'x'.repeat(900_000));
  const { token } = await issue(lost, 'acme');
  await lost.backUp();
  const next = after(lost);
  let reads = 0;
  next.bucket.before = (operation, key) => {
    if (operation !== 'get' || !key.startsWith('acme/')) return;
    reads += 1;
    return next.sleep(9_000);
  };
  await next.restore();
  const parts = next.bucket.names('acme/').length;
  expect([parts > 2, reads > parts]).toEqual([true, true]);
  expect((await next.must('GET', '/t/acme/v1/kv/7', undefined, token)).length).toBe(900_000);
});

test('backups of version 0.1.0 are restored on request, each name from its last owner', async () => {
  const lost = await deployed(['default', 'acme'], { BACKUP_SECRET: '' });
  await lost.backUp();
  await lost.must('DELETE', '/admin/tenants/acme');
  await create(lost, 'acme', 'new');
  await lost.world.pass(hour);
  const old = [...lost.bucket.objects].filter(([name]) => !name.startsWith('_registry'));
  const bucket = new Bucket(old.map(([name, data]) => [name.replace(/\.g\w+/, ''), data]));
  const next = new Deployment(bucket, open, lost);
  expect((await next.must('GET', '/admin/backups/status')).started_empty).not.toBe(null);
  expect((await next.call('POST', '/admin/restore', {})).json.detail).toMatch('--without-registry');
  await next.restore({ without_registry: true });
  expect(await read(next, 'default')).toBe('default');
  await read(next, 'acme');
  expect(await read(next, 'acme')).toBe('new');

  // The operator starts over, so the destination now has the registry of the abandoned attempt.
  await put(next, 'default', 'abandoned');
  await next.world.pass(hour);
  const third = after(next, open);
  const { detail } = (await third.call('POST', '/admin/restore', { without_registry: true })).json;
  await third.restore({ without_registry: true, at: /add --at (\S+)/.exec(detail)?.[1] });
  expect(await read(third, 'default')).toBe('default');
});
