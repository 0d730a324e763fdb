// biome-ignore-all lint/suspicious/noThenProperty: a field of a transaction's body; nobody awaits it.
/** A touch also renews the key that holds Workers KV's metadata, which may not fit, or be granted. */

import { beforeEach, expect, test } from 'vitest';
import { kvNamespace } from '../../../client/entries/kv.ts';
import { connect } from '../../../client/index.ts';
import { Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { addRole, addUser, allow, enable, grantRole } from '../../kv/auth/support.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';
import { failure, fakeMembers, type Script } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const app = createRouter();
const touchOf = (key: string) => ({ type: 'touch', key, ttl: '1h' });
const ann = { 'quorate-user': 'ann' };
const once = { 'idempotency-key': 'a' };
let leader: RealLeader;
let script: Script;
let env: ReturnType<typeof fakeMembers>['env'];

beforeEach(() => {
  beginIsolate();
  leader = new RealLeader();
  script = leader.script;
  ({ env } = fakeMembers((sent) => script(sent), { API_TOKEN: 's3cret' }));
});

async function post(path: string, body: object, more = {}) {
  const headers = { authorization: 'Bearer s3cret', ...more };
  return app.request(`/v1/${path}`, { method: 'POST', headers, body: JSON.stringify(body) }, env);
}

const put = (keys: string[]) =>
  post('txn', { then: keys.map((key) => ({ type: 'put', key, value: '1' })) });

async function hasDeadline(key: string): Promise<boolean> {
  const response = await post('txn', { then: [{ type: 'get', key }] });
  return (await response.text()).includes('"expires_at":"');
}

async function grantToAnn(...grants: Uint8Array[]): Promise<void> {
  for (const name of ['root', 'ann'])
    await leader.apply([addUser(name), addRole(name), grantRole(name, name)]);
  await leader.apply([...grants, enable]);
}

test.each<[string, (key: string) => [string, object]]>([
  ['alone', (key) => [`touch/${key}`, { ttl: '1h' }]],
  ['in a transaction', (key) => ['txn', { then: [touchOf(key)] }]],
])('a touch %s needs permission only for its own key', async (_, touch) => {
  await put(['x', 'y']);
  await grantToAnn(allow('ann', Type.READWRITE, 'x'));
  expect((await post(...touch('x'), ann)).status).toBe(200);
  expect((await post(...touch('x'), { ...ann, ...once })).status).toBe(200);
  expect((await post(...touch('y'), ann)).status).toBe(403);
});

test.each([
  ['may not read', []],
  ['may only read', [allow('ann', Type.READ, 'x\0metadata')]],
])('an update works for a caller that %s the metadata', async (_, grants) => {
  const fetch = async (url: string, init: RequestInit) => app.request(url, init, env);
  const db = connect({ fetch }, { token: 's3cret' });
  await kvNamespace(db).put('x', '1', { metadata: 'm' });
  await grantToAnn(allow('ann', Type.READWRITE, 'x'), ...grants);
  const asAnn = (url: string, init: RequestInit) =>
    fetch(url, { ...init, headers: { ...Object.fromEntries(new Headers(init.headers)), ...ann } });
  expect(await connect({ fetch: asAnn }, { token: 's3cret' }).update('x', () => 2)).toBe(2);
  expect(await kvNamespace(db).getWithMetadata('x')).toMatchObject({ value: '2', metadata: null });
});

test('a transaction renews all metadata that its caller may write', async () => {
  await put(['a', 'a\0metadata', 'x', 'x\0metadata']);
  await grantToAnn(allow('ann', Type.READWRITE, 'a', 'b'), allow('ann', Type.READWRITE, 'x'));
  expect((await post('txn', { then: ['x', 'a'].map(touchOf) }, ann)).status).toBe(200);
  expect(await hasDeadline('a\0metadata')).toBe(true);
  expect(await hasDeadline('x\0metadata')).toBe(false);
});

test('a transaction that has committed is not reported as refused if its metadata is', async () => {
  const keys = Array.from({ length: 100 }, (_, i) => `k${i}`);
  await put([...keys, 'k0\0metadata']);
  script = (sent) => {
    if (!sent.request.isFollowUp) script = () => failure('NoSpace');
    return leader.script(sent);
  };
  const touch = () => post('txn', { then: keys.map(touchOf) }, once);
  expect(await (await touch()).json()).toMatchObject({ outcome: 'unknown' });
  script = leader.script;
  expect([await hasDeadline('k0'), await hasDeadline('k0\0metadata')]).toEqual([true, false]);
  expect((await touch()).status).toBe(200);
  expect(await hasDeadline('k0\0metadata')).toBe(true);
});

test('the requests for many denied keys are few, and count once against the rate limit', async () => {
  const keys = Array.from({ length: 40 }, (_, i) => `k${i}`);
  await put(keys);
  await grantToAnn(...keys.map((key) => allow('ann', Type.READWRITE, key)));
  const areFollowUps: boolean[] = [];
  script = (sent) => {
    areFollowUps.push(sent.request.isFollowUp);
    return leader.script(sent);
  };
  expect((await post('txn', { then: keys.map(touchOf) }, ann)).status).toBe(200);
  expect(areFollowUps).toEqual([true, true, false]);
});
