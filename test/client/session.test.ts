/** Session consistency against real members and routers, in virtual time. */
import { afterEach, expect, test } from 'vitest';
import { commitMs } from '../../bench/support/cloudflare.ts';
import { Deployment } from '../../bench/wan/deployment.ts';
import { type ConnectOptions, connect } from '../../client/index.ts';
import { leaveVirtualTime } from '../sim/manual-fleet.ts';

afterEach(leaveVirtualTime);

const replica = 817;

async function deploy() {
  const deployment = new Deployment(1);
  const { world } = deployment;
  await deployment.configure('acme', { replicas: ['apac'] });
  const inAsia = (options: ConnectOptions = {}) =>
    connect(deployment.newRouter('apac'), {
      tenant: 'acme',
      token: 'secret',
      consistency: 'session',
      ...options,
    });
  const europe = connect(deployment.admin, { tenant: 'acme', token: 'secret' });
  await world.settle(europe.put('key', 'old'));
  await world.pass(2_000);
  const cutOffReplica = () => {
    deployment.group('acme').drop = ({ path, from, to }) =>
      path === 'peer' && [from, to].includes(replica);
  };
  const text = async (read: Promise<{ text(): string } | null | undefined>) =>
    (await world.settle(read))?.text();
  return { deployment, world, inAsia, europe, cutOffReplica, text };
}

test('rule 19: a session never reads older data, even if the nearest replica is partitioned', {
  tags: 'long',
}, async () => {
  const { world, inAsia, europe, cutOffReplica, text } = await deploy();
  cutOffReplica();
  const writer = inAsia();
  expect(await text(writer.get('key'))).toBe('old');
  const { revision } = await world.settle(writer.put('key', 'new'));
  expect(writer.revision).toBe(revision);
  expect(await text(writer.get('key'))).toBe('new');

  const continued = inAsia({ after: String(revision) });
  expect(await text(continued.list({ prefix: '' }).then(({ items }) => items[0]))).toBe('new');

  const reader = inAsia();
  expect(await text(reader.get('key'))).toBe('old');
  expect(await text(reader.get('key', { consistency: 'linearizable' }))).toBe('new');
  expect(await text(reader.get('key'))).toBe('new');

  // Reading a missing key also advances the session.
  await world.settle(europe.delete('key'));
  const observer = inAsia();
  expect(await text(observer.get('key', { consistency: 'linearizable' }))).toBeUndefined();
  expect(await text(observer.get('key'))).toBeUndefined();

  expect(
    await world.settle(inAsia().update('key', (value) => value, { as: 'text' })),
  ).toBeUndefined();
});

test('a replica that has hibernated serves a session without waiting for the leader', {
  tags: 'long',
}, async () => {
  const { deployment, world, inAsia, text } = await deploy();
  const db = inAsia();
  await world.settle(db.put('key', 'new'));
  await world.pass(30_000);
  const group = deployment.group('acme');
  group.evictIdle();
  const startedMs = world.now;
  expect(await text(db.get('key'))).toBe('new');
  expect(world.now - startedMs).toBeLessThan(10 + commitMs);

  // The first read has started a check with the leader, which covers the next ones.
  await world.pass(3_000);
  group.traffic.length = 0;
  expect(await text(db.get('key'))).toBe('new');
  expect(group.traffic.map(({ to }) => to)).toEqual([replica]);
});

test('a replica that is being read finds a revocation that the leader never sent', {
  tags: 'long',
}, async () => {
  const { deployment, world, inAsia, cutOffReplica, text } = await deploy();
  const { id, token } = await deployment.operate('POST', '/t/acme/v1/tokens', { scope: 'read' });
  await world.pass(1_000);
  const db = inAsia({ token });
  expect(await text(db.get('key'))).toBe('old');
  await world.pass(1_000);
  cutOffReplica();
  await deployment.operate('DELETE', `/t/acme/v1/tokens/${id}`);
  deployment.group('acme').stop(1, 'crash');
  deployment.group('acme').drop = () => false;
  await world.pass(30_000);
  expect(await text(db.get('key'))).toBe('old');
  await world.pass(1_000);
  await expect(world.settle(db.get('key'))).rejects.toMatchObject({ code: 'unauthenticated' });
});

test('a session continues through routers that have not seen a replacement yet', {
  tags: 'long',
}, async () => {
  const { deployment, world, europe, text } = await deploy();
  const routers = [deployment.newRouter('apac'), deployment.newRouter('apac')];
  const options = { tenant: 'acme', token: 'secret', consistency: 'session' } as const;
  for (const router of routers) await world.settle(connect(router, options).get('key'));
  await deployment.operate('POST', '/admin/tenants/acme/replace', {});
  await world.settle(europe.put('key', 'newer'));
  const { revision } = await world.settle(europe.put('key', 'newest'));
  const reads = [{}, { consistency: 'linearizable', minRevision: revision }] as const;
  for (const [index, router] of routers.entries()) {
    const db = connect(router, { ...options, after: revision });
    expect(await text(db.get('key', reads[index]))).toBe('newest');
  }
});

test.for(['replaced', 'created again'])(
  'rule 19: a session ignores a replica of the former tenant (%s)',
  { tags: 'long' },
  async (how) => {
    const { deployment, world, europe, cutOffReplica, text } = await deploy();
    for (let writes = 0; writes < 5; writes++) await world.settle(europe.put('key', 'old'));
    await world.pass(2_000);
    const options = { tenant: 'acme', token: 'secret', consistency: 'session' } as const;
    const staleRouter = deployment.newRouter('apac');
    const former = connect(staleRouter, options);
    await world.settle(former.get('key'));
    cutOffReplica();
    if (how === 'replaced') await deployment.operate('POST', '/admin/tenants/acme/replace', {});
    else {
      await deployment.operate('DELETE', '/admin/tenants/acme');
      await deployment.operate('PUT', '/admin/tenants/acme', {});
    }
    const writer = connect(deployment.admin, options);
    await world.settle(writer.put('key', 'mine'));
    expect(await text(former.get('key'))).toBe('old');

    const reader = connect(staleRouter, { ...options, after: writer.session });
    const items = await world.settle(Promise.all([reader.get('key'), reader.get('key')]));
    expect(items.map((item) => item?.text())).toEqual(['mine', 'mine']);
    expect(reader.session).toBe(writer.session);

    // An emptied tenant continues its revisions, so the former session can continue too.
    const next = await text(former.get('key')).catch((error) => error.code);
    expect(next).toBe(how === 'replaced' ? 'mine' : 'history-replaced');
    expect(former.session).toBe(writer.session);
  },
);

test('a late response from the former tenant does not take a session back to it', async () => {
  const respond = (tenant: string, revision: number) =>
    Response.json(
      { revision, created: true, items: [], next_cursor: null },
      { headers: { 'kv-revision': String(revision), 'kv-tenant-id': tenant } },
    );
  const late = Promise.withResolvers<Response>();
  const fetch = async (url: string) => {
    if (url.includes('/late')) return late.promise;
    return url.includes('serializable') ? respond('_old', 9) : respond('_new', 2);
  };
  const db = connect({ fetch }, { consistency: 'session' });
  const pending = db.put('late', '');
  await db.put('key', '');
  late.resolve(respond('_old', 9));
  await pending;
  for (const client of [connect({ fetch }, { consistency: 'session', after: db.session }), db])
    expect((await client.list({ prefix: '' })).revision).toBe(2);
});

test("a session ahead of the tenant's history throws once, and then starts over", {
  tags: 'long',
}, async () => {
  const { world, inAsia, europe, text } = await deploy();
  const db = inAsia({ after: 1_000 });
  await expect(world.settle(db.get('key'))).rejects.toMatchObject({ code: 'history-replaced' });
  expect(db.revision).toBe(europe.revision);
  expect(await text(db.get('key'))).toBe('old');
  for (const options of [{ revision: 1_000 }, { minRevision: 1_000 }])
    await expect(world.settle(db.get('key', options))).rejects.toMatchObject({
      code: 'future-revision',
    });
});

test('`after` takes a revision, and any malformed cookie starts a new session', () => {
  const revisionAfter = (after: ConnectOptions['after']) =>
    connect('http://kv', { after }).revision;
  expect([7, '7', '', null, undefined].map(revisionAfter)).toEqual([7, 7, 0, 0, 0]);
  for (const after of ['undefined', 'v2.abc', '7_a;b', '_', -1, 1.5, 2 ** 53])
    expect(connect('http://kv', { after })).toMatchObject({ revision: 0, session: '' });
});
