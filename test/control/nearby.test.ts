/** A new router instance and the registry's replicas, in virtual time. */
import { afterEach, expect, test } from 'vitest';
import { Deployment, type Router } from '../../bench/wan/deployment.ts';
import { connect } from '../../client/index.ts';
import { leaveVirtualTime } from '../sim/manual-fleet.ts';

afterEach(leaveVirtualTime);

const replica = 817;
const minute = 60_000;

async function deploy(name = 'acme') {
  const deployment = new Deployment(1, { REGISTRY_REPLICAS: 'apac' });
  const { world } = deployment;
  await deployment.configure(name, { replicas: ['apac'] });
  const base = `/t/${name}/v1`;
  await deployment.operate('PUT', `${base}/kv/key`, {});
  const newToken = async (): Promise<string> =>
    (await deployment.operate('POST', `${base}/tokens`, { scope: 'read' })).token;
  const token = await newToken();
  await world.pass(2_000);
  const registry = deployment.group('_system');
  /** Returns the status, and the registry's members that the router has called. */
  const get = async (
    router: Router,
    credential = token,
    path = `${base}/kv/key?consistency=serializable`,
  ) => {
    registry.traffic.length = 0;
    const startedMs = world.now;
    const headers = { authorization: `Bearer ${credential}` };
    const { status } = await world.settle(router.fetch(path, { headers }));
    const called = registry.traffic.filter(({ path, from }) => path === 'client' && from !== 0);
    return { status, isLocal: world.now - startedMs < 10, called: called.map(({ to }) => to) };
  };
  const cutOffReplica = () => {
    registry.drop = ({ path, from, to }) => path === 'peer' && [from, to].includes(replica);
  };
  const newRouter = () => deployment.newRouter('apac');
  return { deployment, world, registry, token, newToken, get, cutOffReplica, newRouter };
}

const long = { tags: 'long' };

test.each(['acme', 'default'])('the first read of %s stays in the region', long, async (name) => {
  const { get, newRouter, token } = await deploy(name);
  expect(await get(newRouter(), 'secret')).toEqual({
    status: 200,
    isLocal: true,
    called: [replica],
  });
  // The replica has to confirm its keys once.
  expect(await get(newRouter())).toMatchObject({ status: 200, isLocal: false });
  const local = { status: 200, isLocal: true, called: [replica, replica] };
  expect(await get(newRouter())).toEqual(local);
  expect(await get(newRouter(), token, '/v1/kv/key?consistency=serializable')).toEqual(local);
});

test(
  'a deleted key stops working within five minutes, although the replica is cut off',
  long,
  async () => {
    const { deployment, world, get, newRouter, cutOffReplica } = await deploy();
    await deployment.operate('POST', '/admin/token-keys');
    await get(newRouter());
    cutOffReplica();
    await deployment.operate('DELETE', '/admin/token-keys/1');
    await world.pass(4 * minute);
    const late = newRouter();
    expect(await get(late)).toMatchObject({ status: 200, isLocal: true });
    await world.pass(minute);
    const concurrent = await Promise.all([get(late), get(late)]);
    expect(concurrent.map(({ status }) => status)).toEqual([401, 401]);
    expect((await get(newRouter())).status).toBe(401);
  },
);

test('steady traffic renews the keys in the background', long, async () => {
  const { world, get, newRouter } = await deploy();
  const router = newRouter();
  await get(router);
  for (let minutes = 0; minutes < 12; minutes++) {
    await world.pass(minute);
    for (const one of [router, newRouter()])
      expect(await get(one)).toMatchObject({ status: 200, isLocal: true });
  }
});

test('the leader decides on keys and names that the replica lacks', long, async () => {
  const { deployment, get, newRouter, newToken, cutOffReplica } = await deploy();
  await get(newRouter());
  cutOffReplica();
  await deployment.operate('POST', '/admin/token-keys');
  expect((await get(newRouter(), await newToken())).status).toBe(200);
  await deployment.operate('PUT', '/admin/tenants/new', {});
  expect((await get(newRouter(), 'secret', '/t/new/v1/kv?prefix=')).status).toBe(200);
  expect((await get(newRouter(), 'secret', '/t/none/v1/kv?prefix=')).status).toBe(404);
});

test('an outdated record does not revive a suspended or deleted tenant', long, async () => {
  const { deployment, world, get, newRouter, newToken, cutOffReplica } = await deploy();
  await get(newRouter());
  cutOffReplica();
  await deployment.operate('PATCH', '/admin/tenants/acme', { state: 'suspended' });
  expect((await get(newRouter(), 'secret', '/t/acme/v1/kv/key')).status).toBe(403);
  await deployment.operate('DELETE', '/admin/tenants/acme');
  await world.pass(1_000);
  expect((await get(newRouter(), 'secret')).status).toBe(404);

  await deployment.operate('PUT', '/admin/tenants/acme', {});
  await deployment.operate('PUT', '/t/acme/v1/kv/key', { is: 'new' });
  expect((await get(newRouter(), await newToken())).status).toBe(200);
  const db = connect(newRouter(), { tenant: 'acme', token: 'secret' });
  expect((await world.settle(db.get('key')))?.json()).toEqual({ is: 'new' });
});

test('operator tokens and /admin never use a replica', long, async () => {
  const { deployment, get, newRouter, cutOffReplica } = await deploy();
  const wanted = { name: 'ci', scope: 'tenants:write' };
  const { token } = await deployment.operate('POST', '/admin/tokens', wanted);
  for (const credential of [token, 'secret']) {
    const { status, called } = await get(newRouter(), credential, '/admin/tenants/acme');
    expect([status, called.includes(replica)]).toEqual([200, false]);
  }
  await deployment.operate('POST', '/admin/token-keys');
  await get(newRouter());
  cutOffReplica();
  await deployment.operate('DELETE', '/admin/token-keys/1');
  const router = newRouter();
  expect((await get(router)).status).toBe(200);
  expect((await get(router, token, '/admin/tenants/acme')).status).toBe(401);
});

test('a read does not create the registry, and default needs none', async () => {
  const deployment = new Deployment(1, { REGISTRY_REPLICAS: 'apac' });
  for (const region of ['weur', 'enam', 'apac'] as const) {
    const db = connect(deployment.newRouter(region), { token: 'secret' });
    expect(await deployment.world.settle(db.get('key'))).toBeNull();
  }
  expect(deployment.group('_system').status(1).born).toBe(false);
});
