// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** /v1/locks, /v1/elections and KV-Fence. */

import { beforeEach, describe, expect, test } from 'vitest';
import { defaultTenant } from '../../../src/common/protocol/member.ts';
import { anonymous } from '../../../src/group/credentials.ts';
import { WatchSession } from '../../../src/group/watch/session.ts';
import { bytes, del, revoke, set } from '../../kv/support.ts';
import { createRouter } from '../../support/router.ts';
import { Group } from '../watch/group.ts';

const app = createRouter();
let group: Group;

beforeEach(() => {
  group = new Group();
});

type Json = Record<string, unknown>;

async function call(method: string, path: string, body?: Json | string, headers = {}) {
  const text = typeof body === 'object' ? JSON.stringify(body) : body;
  const init = { method, headers, ...(text === undefined ? {} : { body: text }) };
  const response = await app.fetch(new Request(`http://x/v1/${path}`, init), group.env);
  const json = JSON.parse((await response.text()) || '{}') as Json;
  return { status: response.status, headers: response.headers, json };
}

const lock = (name = 'l', body: Json = {}) => call('POST', `locks/${name}`, body);
const owned = (token: unknown) => ({ 'if-match': `"${token}"` });
const settle = async () => {
  for (let tick = 0; tick < 50; tick += 1) await new Promise((resolve) => setImmediate(resolve));
};
const leaseCount = () => group.machine.leasePage(null, 100).length;
/** Uses up the watch limit, so that the member rejects any further watch. */
function fillWithWatches(): void {
  const session = new WatchSession({
    env: group.env,
    tenant: defaultTenant,
    credentials: anonymous,
  });
  const key = new Uint8Array(16 * 1024 * 1024);
  session.watch(0, { key, rangeEnd: new Uint8Array(), from: 0n });
}
const lost = { status: 412, json: { code: 'lock-lost' } };
const held = { status: 409, json: { code: 'lock-held' } };

describe('a lock', () => {
  test('returns a fencing token when it is acquired', async () => {
    const { status, json } = await lock('l', { ttl: '30s', owner: 'me' });
    expect([status, json]).toEqual([200, { token: 2, lease: json.lease, expires_in: 30 }]);
    expect((await call('GET', 'locks/l')).json).toEqual({
      held: true,
      token: 2,
      owner: 'me',
      lease: json.lease,
      expires_in: 30,
    });
  });

  test('that is held is refused with its holder, and nothing is written', async () => {
    const { json } = await lock('l', { ttl: 3, owner: 'me' });
    const second = await lock();
    expect(second).toMatchObject(held);
    expect(second.json.holder).toEqual({ ...json, owner: 'me' });
    expect(second.headers.get('retry-after')).toBe('3');
    expect([group.machine.revision, leaseCount()]).toEqual([2, 1]);
  });

  test('is granted to one of many concurrent clients, and the others leave no lease behind', async () => {
    const all = await Promise.all(Array.from({ length: 20 }, () => lock()));
    expect(all.filter(({ status }) => status === 200)).toHaveLength(1);
    expect(leaseCount()).toBe(1);
  });

  test('is mutually exclusive with a lock built on etcd’s keys', async () => {
    await group.apply(set('l/ours', 'x'));
    expect(await lock()).toMatchObject(held);
    await group.apply(del({ key: bytes('l/ours') }));
    expect((await lock()).status).toBe(200);
  });

  test('is granted to a waiter with a larger token', async () => {
    const first = await lock();
    const second = lock('l', { wait: 30 });
    await settle();
    await call('DELETE', 'locks/l', undefined, owned(first.json.token));
    expect((await second).json.token).toBe(3);
  });

  test('stops waiting after `wait` seconds', async () => {
    await lock();
    expect(await lock('l', { wait: 0.05 })).toMatchObject(held);
    expect(leaseCount()).toBe(1);
    expect((await call('GET', 'locks/l')).json).toMatchObject({ token: 2 });
  });

  test('is renewed and released with its token, and only released once', async () => {
    const { json } = await lock('l', { ttl: 30 });
    const renewed = await call('POST', 'locks/l/renew', undefined, owned(json.token));
    expect([renewed.status, renewed.json]).toEqual([200, json]);
    expect(await call('DELETE', 'locks/l', undefined, owned(1))).toMatchObject(lost);
    expect(await call('POST', 'locks/l/renew', undefined, owned(1))).toMatchObject(lost);
    expect((await call('DELETE', 'locks/l', undefined, owned(json.token))).status).toBe(200);
    expect(await call('DELETE', 'locks/l', undefined, owned(json.token))).toMatchObject(lost);
    expect((await call('GET', 'locks/l')).json).toEqual({ held: false });
  });

  test('is lost when its lease is revoked', async () => {
    const { json } = await lock();
    await group.apply(revoke(BigInt(String(json.lease))));
    expect(await call('POST', 'locks/l/renew', undefined, owned(json.token))).toMatchObject(lost);
    expect((await lock()).json.token).toBe(4);
  });

  test('is not reported as lost when a member is too busy to renew it', async () => {
    const { json } = await lock();
    group.busyWith = 'leaseKeepAlive';
    const refused = await call('POST', 'locks/l/renew?timeout=100ms', undefined, owned(json.token));
    expect(refused).toMatchObject({ status: 504, json: { retryable: true } });
    const renewed = call('POST', 'locks/l/renew', undefined, owned(json.token));
    await settle();
    group.busyWith = undefined;
    expect((await renewed).status).toBe(200);
  });

  test('returns 503 instead of waiting if the member accepts no more watches', {
    tags: 'long',
  }, async () => {
    await lock();
    fillWithWatches();
    let refused = {};
    void lock('l', { wait: 30 }).then((response) => {
      refused = response;
    });
    await settle();
    expect(refused).toMatchObject({ status: 503, json: { retryable: true } });
    expect(leaseCount()).toBe(1);
  });

  test.each(['l', 'a%2Frenew', '%00%ff', 'a/b'])('may be named %s', async (name) => {
    expect((await lock(name)).status).toBe(200);
    expect((await call('GET', `locks/${name}`)).json).toMatchObject({ held: true });
  });

  test.each<[string, string, Json | string | undefined, number]>([
    ['POST', 'locks/l', { ttl: 0 }, 400],
    ['POST', 'locks/l', { wait: 61 }, 400],
    ['POST', 'locks/l', { wait: -1 }, 400],
    ['POST', 'locks/l', '[]', 400],
    ['POST', 'elections/l/campaign', '[]', 400],
    ['POST', 'locks/l', { value: 'x' }, 400],
    ['POST', 'locks/%zz', {}, 400],
    ['POST', 'locks/', {}, 404],
    ['DELETE', 'locks/l', undefined, 400],
    ['PUT', 'locks/l', { value: 'x' }, 405],
    ['POST', 'elections/l', {}, 405],
    ['GET', 'locks/l/renew', undefined, 405],
  ])('%s %s %j is refused', async (method, path, body, status) => {
    expect((await call(method, path, body)).status).toBe(status);
  });
});

describe('an election', () => {
  test('is won with a value, which only the leader may change', async () => {
    const { json } = await call('POST', 'elections/e/campaign', { value: 'one' });
    expect(await call('POST', 'elections/e/campaign')).toMatchObject({
      status: 409,
      json: { holder: { value: 'one' } },
    });
    const proclaim = (token: unknown) => call('PUT', 'elections/e', { value: 'two' }, owned(token));
    expect((await proclaim(json.token)).status).toBe(200);
    expect(await proclaim(1)).toMatchObject(lost);
    expect((await call('GET', 'elections/e')).json).toMatchObject({ value: 'two', token: 2 });
    const { lease } = (await call('GET', 'elections/e')).json;
    expect(lease).toBe(json.lease);
    expect((await call('DELETE', 'elections/e', undefined, owned(json.token))).status).toBe(200);
    expect(await proclaim(json.token)).toMatchObject(lost);
  });

  test("closes an observer's stream instead of repeating the leader if no more watches are accepted", {
    tags: 'long',
  }, async () => {
    await call('POST', 'elections/e/campaign', { value: 'one' });
    fillWithWatches();
    const request = new Request('http://x/v1/elections/e/observe');
    const response = await app.fetch(request, group.env);
    const reader = (response.body as ReadableStream<Uint8Array>).getReader();
    expect(new TextDecoder().decode((await reader.read()).value)).toContain('event: leader');
    expect((await reader.read()).done).toBe(true);
  });

  test('is observed as server-sent events', async () => {
    const { json } = await call('POST', 'elections/e/campaign', { value: 'one' });
    const request = new Request('http://x/v1/elections/e/observe');
    const response = await app.fetch(request, group.env);
    expect(response.headers.get('content-type')).toBe('text/event-stream');
    const reader = (response.body as ReadableStream<Uint8Array>).getReader();
    const next = async () => new TextDecoder().decode((await reader.read()).value);
    const { lease } = json;
    const data = JSON.stringify({ revision: 2, token: 2, value: 'one', lease });
    expect(await next()).toBe(`id: 2\nevent: leader\ndata: ${data}\n\n`);
    await call('PUT', 'elections/e', { value: 'two' }, owned(2));
    expect(await next()).toContain('"value":"two"');
    await reader.cancel();
  });
});

test('observing an unreachable election returns an error, not an empty stream', async () => {
  for (const slot of [1, 2, 3, 4, 5]) group.down.add(slot);
  const { status, json } = await call('GET', 'elections/e/observe?timeout=100ms');
  expect([status >= 500, json.retryable]).toEqual([true, true]);
});

describe('KV-Fence', () => {
  const fenced = (token: unknown) => ({ 'kv-fence': `l=${token}` });
  const fencedOut = { status: 412, json: { code: 'fenced-out' } };
  const writes: [string, string, Json | string | undefined][] = [
    ['PUT', 'kv/a', 'x'],
    ['PUT', 'kv/a?ttl=30', 'x'],
    ['DELETE', 'kv/a', undefined],
    ['DELETE', 'kv?prefix=a', undefined],
    ['POST', 'txn', { then: [{ type: 'put', key: 'a', value: 'x' }] }],
  ];

  test.each(writes)('allows %s %s while the lock is held', async (method, path, body) => {
    const { json } = await lock();
    const plain = await call(method, path, body);
    const { revision } = group.machine;
    const done = await call(method, path, body, fenced(json.token));
    expect(done.status).toBe(200);
    expect(Object.keys(done.json)).toEqual(Object.keys(plain.json));
    expect(Number(done.headers.get('kv-revision'))).toBe(done.json.revision);
    expect(Number(done.json.revision) - revision).toBe(method === 'DELETE' ? 0 : 1);
  });

  test.each(writes)(
    'rejects %s %s once another client holds the lock',
    async (method, path, body) => {
      const first = await lock();
      await call('DELETE', 'locks/l', undefined, owned(first.json.token));
      await lock();
      const { revision } = group.machine;
      expect(await call(method, path, body, fenced(first.json.token))).toMatchObject(fencedOut);
      expect(await call(method, path, body, fenced(999))).toMatchObject(fencedOut);
      expect(group.machine.revision).toBe(revision);
      expect(leaseCount()).toBe(2);
    },
  );

  test('is checked atomically with the write, so a lock lost after the lookup rejects it', async () => {
    const { json } = await lock();
    group.beforeRequest = async ({ request }) => {
      if (request.op.case !== 'command') return;
      group.beforeRequest = null;
      await group.apply(revoke(BigInt(String(json.lease))));
    };
    expect(await call('PUT', 'kv/a', 'x', fenced(json.token))).toMatchObject(fencedOut);
  });

  test('rejects the token of a waiter', async () => {
    await lock();
    await group.apply(set('between', 'x'));
    const second = lock('l', { wait: 0.2 });
    await settle();
    expect(await call('PUT', 'kv/a', 'x', fenced(4))).toMatchObject(fencedOut);
    await second;
  });

  test('does not prevent replaying an applied write with its Idempotency-Key', async () => {
    const { json } = await lock();
    const headers = { ...fenced(json.token), 'idempotency-key': '"k"' };
    const first = await call('PUT', 'kv/a', 'x', headers);
    await call('DELETE', 'locks/l', undefined, owned(json.token));
    expect(await call('PUT', 'kv/a', 'x', headers)).toMatchObject({
      status: 201,
      json: first.json,
    });
    const other = { ...headers, 'idempotency-key': '"k2"' };
    expect(await call('PUT', 'kv/a', 'x', other)).toMatchObject(fencedOut);
    expect(await call('PUT', 'kv/a', 'x', other)).toMatchObject(fencedOut);
  });

  test.each(writes)('is part of the idempotent request for %s %s', async (method, path, body) => {
    const { json } = await lock();
    const once = (key: string, more: Json) =>
      call(method, path, body, { 'idempotency-key': key, ...more });
    const mismatch = { status: 422, json: { code: 'idempotency-mismatch' } };
    expect((await once('plain', {})).status).toBeLessThan(300);
    expect(await once('plain', fenced(json.token))).toMatchObject(mismatch);
    expect((await once('fenced', fenced(json.token))).status).toBe(200);
    expect(await once('fenced', {})).toMatchObject(mismatch);
    expect(await once('fenced', fenced(999))).toMatchObject(mismatch);
  });

  test('can be combined with a precondition, which has its own error', async () => {
    const { json } = await lock();
    const put = (more: Json) => call('PUT', 'kv/a', 'x', { ...fenced(json.token), ...more });
    expect((await put({ 'if-none-match': '*' })).status).toBe(201);
    const failed = await put({ 'if-none-match': '*' });
    expect([failed.status, failed.json.code]).toEqual([412, 'precondition-failed']);
  });

  test.each(['tür', 't%C3%BCr'])('encodes the lock name as a path does: %s', async (name) => {
    const { json } = await call('POST', 'locks/t%C3%BCr', {});
    const fence = { 'kv-fence': `${name}=${json.token}` };
    expect((await call('PUT', 'kv/a', 'x', fence)).status).toBe(201);
  });

  test.each(['l', 'l=', '=3', 'l=0', 'l=x', '%z=3', 'l=-3', 'a b=3'])(
    '%s is refused',
    async (text) => {
      expect((await call('PUT', 'kv/a', 'x', { 'kv-fence': text })).status).toBe(400);
    },
  );

  test('is rejected on a read', async () => {
    expect((await call('GET', 'kv/a', undefined, fenced(2))).status).toBe(400);
    expect((await call('DELETE', 'kv?prefix=a&dry_run=1', undefined, fenced(2))).status).toBe(400);
  });
});
