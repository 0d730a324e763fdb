/** The key that signs tokens can be changed while tokens are in use. */

import { beforeEach, expect, test } from 'vitest';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { commit } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);

beforeEach(async () => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1' });
  await send('PUT', '/admin/tenants/acme');
});

async function issue(): Promise<() => Promise<number>> {
  const { json } = await send('POST', '/t/acme/v1/tokens', { scope: 'read' });
  const headers = { authorization: `Bearer ${json.token}` };
  return async () => (await send('GET', '/t/acme/v1/kv/a', undefined, headers)).status;
}

test('tokens signed with an older key are valid until that key is dropped', async () => {
  const old = await issue();
  expect(await send('POST', '/admin/token-keys')).toMatchObject({
    status: 201,
    json: { keys: [1, 2], signs: 2 },
  });
  const young = await issue();
  expect([await old(), await young()]).toEqual([404, 404]);
  expect((await send('DELETE', '/admin/token-keys/2')).json.code).toBe('bad-request');
  expect((await send('DELETE', '/admin/token-keys/1')).json).toEqual({ keys: [2], signs: 2 });
  expect([await old(), await young()]).toEqual([401, 404]);
  expect((await send('DELETE', '/admin/token-keys/1')).status).toBe(404);
});

test('a router that has cached a dropped key stops accepting it after five minutes', async () => {
  const old = await issue();
  await send('POST', '/admin/token-keys');
  expect(await old()).toBe(404);
  const registry = { env: fleet.fake.env, deadline: startDeadline(null, steadyMs()) };
  await fleet.run(commit(registry, { unchanged: [], put: [], drop: ['token-keys/1'] }));
  expect(await old()).toBe(404);
  fleet.skip(300_000);
  expect(await old()).toBe(401);
});

test('cached keys stay valid while the registry cannot be read', async () => {
  const token = await issue();
  const { script } = fleet.fake;
  fleet.fake.script = (sent) => {
    if (sent.tenant === '_system') throw new Error('gone');
    return script(sent);
  };
  fleet.skip(300_000);
  expect(await token()).toBe(404);
});
