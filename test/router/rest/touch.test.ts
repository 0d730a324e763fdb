// biome-ignore-all lint/suspicious/noThenProperty: a field of a transaction's body; nobody awaits it.
/** A touch also renews the key that holds Workers KV's metadata, which a role may not grant. */
import { expect, test } from 'vitest';
import { Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { createRouter } from '../../../src/router/app.ts';
import { addRole, addUser, allow, enable, grantRole } from '../../kv/auth/support.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { fakeMembers } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const txnOf = (key: string) => ({ then: [{ type: 'touch', key, ttl: '1h' }] });

test.each<[string, (key: string) => [string, object]]>([
  ['alone', (key) => [`touch/${key}`, { ttl: '1h' }]],
  ['in a transaction', (key) => ['txn', txnOf(key)]],
])('a touch %s needs permission only for its own key', async (_, touch) => {
  beginIsolate();
  const leader = new RealLeader();
  const { env } = fakeMembers((sent) => leader.script(sent), { API_TOKEN: 's3cret' });
  const app = createRouter();
  const send = async (method: string, path: string, body: object, more = {}) => {
    const headers = { authorization: 'Bearer s3cret', ...more };
    const init = { method, headers, body: JSON.stringify(body) };
    return (await app.request(`/v1/${path}`, init, env)).status;
  };
  for (const key of ['x', 'y']) await send('PUT', `kv/${key}`, {});
  for (const name of ['root', 'ann'])
    await leader.apply([addUser(name), addRole(name), grantRole(name, name)]);
  await leader.apply([allow('ann', Type.READWRITE, 'x'), enable]);

  const ann = { 'quorate-user': 'ann' };
  expect(await send('POST', ...touch('x'), ann)).toBe(200);
  expect(await send('POST', ...touch('x'), { ...ann, 'idempotency-key': 'a' })).toBe(200);
  expect(await send('POST', ...touch('y'), ann)).toBe(403);
});
