/** etcd's Lock and Election services: ownership, the order of waiters, and cancellation. */

import { beforeEach, describe, expect, test, vi } from 'vitest';
import { bytes, del, grant, put, revoke, set, text } from '../../kv/support.ts';
import { createRouter } from '../../support/router.ts';
import { Group } from '../watch/group.ts';

const app = createRouter();
let group: Group;

beforeEach(async () => {
  vi.useRealTimers();
  group = new Group();
  await group.apply(grant(0xan, 60n), grant(0xbn, 60n), grant(0xcn, 60n), grant(-9n, 60n));
});

type Json = Record<string, unknown>;

async function post(path: string, body: Json, init: RequestInit = {}) {
  const request = new Request(`http://x/v3/${path}`, {
    method: 'POST',
    body: JSON.stringify(body),
    ...init,
  });
  const response = await app.fetch(request, group.env);
  return { status: response.status, json: (await response.json()) as Json };
}

const b64 = (text: string) => Buffer.from(text).toString('base64');
const lock = (name: string, lease: bigint, init: RequestInit = {}) =>
  post('lock/lock', { name: b64(name), lease: String(lease) }, init);
const campaign = (name: string, lease: bigint, value = '') =>
  post('election/campaign', { name: b64(name), lease: String(lease), value: b64(value) });

/** Returns all keys as strings. */
const keys = async () => {
  const { json } = await post('kv/range', { key: 'AA==', range_end: 'AA==' });
  return ((json.kvs ?? []) as { key: string }[]).map(({ key }) =>
    Buffer.from(key, 'base64').toString(),
  );
};

/** Tracks a pending lock call: whether it has returned, and its response. */
function waiter(response: ReturnType<typeof lock>) {
  const state = { isSettled: false, answer: response };
  void response.finally(() => {
    state.isSettled = true;
  });
  return state;
}

const settle = async () => {
  for (let tick = 0; tick < 50; tick += 1) await new Promise((resolve) => setImmediate(resolve));
};

describe('a lock', () => {
  test('is a key under the name, followed by the lease ID in hex', async () => {
    expect((await lock('l', 0xan)).json).toMatchObject({ key: b64('l/a') });
    expect((await lock('n', -9n)).json).toMatchObject({ key: b64('n/-9') });
    expect(await keys()).toEqual(['l/a', 'n/-9']);
  });

  test('is reentrant for the same lease, without a new revision', async () => {
    const { json } = await lock('l', 0xan);
    expect((await lock('l', 0xan)).json).toEqual(json);
  });

  test('waits for every earlier key, whoever created it', async () => {
    await group.apply(set('l/ours', 'a client that builds the lock by itself'), set('l/ours2'));
    const second = waiter(lock('l', 0xan));
    await settle();
    await group.apply(del({ key: bytes('l/ours2') }));
    await settle();
    expect(second.isSettled).toBe(false);
    await group.apply(del({ key: bytes('l/ours') }));
    expect((await second.answer).status).toBe(200);
  });

  test('does not wait for keys that came later', async () => {
    await group.apply(set('l/first'));
    const second = waiter(lock('l', 0xan));
    await settle();
    await group.apply(set('l/later'), del({ key: bytes('l/first') }));
    expect((await second.answer).status).toBe(200);
  });

  test('is granted to waiters in arrival order', async () => {
    await lock('l', 0xan);
    const second = waiter(lock('l', 0xbn));
    await settle();
    const third = waiter(lock('l', 0xcn));
    await settle();
    await post('lock/unlock', { key: b64('l/a') });
    expect((await second.answer).json).toMatchObject({ key: b64('l/b') });
    await settle();
    expect(third.isSettled).toBe(false);
    await group.apply(revoke(0xbn));
    expect((await third.answer).json).toMatchObject({ key: b64('l/c') });
  });

  test('keeps waiting when the member that serves the watch fails', async () => {
    await lock('l', 0xan);
    const second = waiter(lock('l', 0xbn));
    await settle();
    group.cutAll();
    await settle();
    await group.apply(del({ key: bytes('l/a') }));
    expect((await second.answer).status).toBe(200);
  });

  test('is not granted to a waiter whose lease was revoked', async () => {
    await lock('l', 0xan);
    const second = waiter(lock('l', 0xbn));
    await settle();
    await group.apply(revoke(0xbn));
    await group.apply(del({ key: bytes('l/a') }));
    expect(await second.answer).toMatchObject({
      status: 500,
      json: { code: 2, message: 'mutex: session is expired' },
    });
  });

  test('is not granted to a waiter whose key was deleted and recreated', async () => {
    await lock('l', 0xan);
    const second = waiter(lock('l', 0xbn));
    await settle();
    await group.apply(del({ key: bytes('l/b') }), set('l/b'));
    await group.apply(del({ key: bytes('l/a') }));
    expect((await second.answer).status).toBe(500);
    expect(await keys()).toEqual(['l/b']);
  });

  test('is not granted to a waiter whose key now has another lease', async () => {
    await lock('l', 0xan);
    const second = waiter(lock('l', 0xbn));
    await settle();
    await group.apply(put({ key: bytes('l/b'), lease: 0xcn }), del({ key: bytes('l/a') }));
    expect((await second.answer).status).toBe(500);
  });

  test('removes a waiter that times out or disconnects', async () => {
    await lock('l', 0xan);
    const late = await lock('l', 0xbn, { headers: { 'grpc-timeout': '50m' } });
    expect([late.status, late.json.code]).toEqual([504, 4]);
    expect(await keys()).toEqual(['l/a']);
    const controller = new AbortController();
    const gone = lock('l', 0xcn, { signal: controller.signal }).catch(() => {});
    await settle();
    expect(await keys()).toEqual(['l/a', 'l/c']);
    controller.abort();
    await gone;
    await settle();
    expect(await keys()).toEqual(['l/a']);
  });

  test('removes a waiter that disconnects during the final ownership check', async () => {
    await lock('l', 0xan);
    const client = new AbortController();
    const second = waiter(lock('l', 0xbn, { signal: client.signal }));
    await settle();
    group.beforeRequest = ({ request: { op } }) => {
      if (op.case === 'range' && text(op.value.key) === 'l/b') client.abort();
    };
    await post('lock/unlock', { key: b64('l/a') });
    await second.answer;
    expect(client.signal.aborted).toBe(true);
    expect(await keys()).toEqual([]);
  });

  test('without a lease gets a 60 s lease, which is revoked if the lock is not acquired', async () => {
    const { json } = await post('lock/lock', { name: b64('l') });
    const id = BigInt(`0x${Buffer.from(String(json.key), 'base64').toString().slice(2)}`);
    expect((await post('lease/timetolive', { ID: String(id) })).json).toMatchObject({
      grantedTTL: '60',
    });
    const before = (await post('lease/leases', {})).json.leases;
    await post('lock/lock', { name: b64('l') }, { headers: { 'grpc-timeout': '50m' } });
    expect((await post('lease/leases', {})).json.leases).toEqual(before);
  });

  test('keeps the code of an overload, so that the client can retry', async () => {
    group.busyWith = 'command';
    expect(await lock('l', 0xan)).toMatchObject({ status: 429, json: { code: 8 } });
  });

  test('fails with etcd’s messages and the code Unknown', async () => {
    const missing = { code: 2, message: 'etcdserver: requested lease not found' };
    expect(await lock('l', 77n)).toMatchObject({ status: 500, json: missing });
    const empty = { code: 2, message: 'etcdserver: key is not provided' };
    expect(await post('lock/unlock', {})).toMatchObject({ status: 500, json: empty });
    expect(await keys()).toEqual([]);
  });
});

describe('an election', () => {
  test('is won by the first candidate, and then by the next in line', async () => {
    const first = await campaign('e', 0xan, 'one');
    expect(first.json).toMatchObject({
      header: { revision: '2' },
      leader: { name: b64('e'), key: b64('e/a'), rev: '2', lease: '10' },
    });
    const second = waiter(campaign('e', 0xbn, 'two'));
    await settle();
    const readLeader = await post('election/leader', { name: b64('e') });
    expect(readLeader.json).toMatchObject({ kv: { key: b64('e/a'), value: b64('one') } });
    await post('election/resign', { leader: first.json.leader });
    expect((await second.answer).json).toMatchObject({ header: { revision: '3' } });
  });

  test('updates the value when the leader campaigns again', async () => {
    await campaign('e', 0xan, 'one');
    expect((await campaign('e', 0xan, 'two')).json).toMatchObject({ leader: { rev: '2' } });
    const { json } = await post('election/leader', { name: b64('e') });
    expect(json).toMatchObject({ kv: { value: b64('two'), version: '2' } });
  });

  test('accepts proclamations only from its leader', async () => {
    const { json } = await campaign('e', 0xan, 'one');
    const leader = json.leader as Json;
    const proclaim = (value: string, who: Json) =>
      post('election/proclaim', { leader: who, value: b64(value) });
    expect((await proclaim('two', leader)).status).toBe(200);
    const notLeader = { status: 500, json: { code: 2, message: 'election: not leader' } };
    expect(await proclaim('three', { ...leader, rev: '1' })).toMatchObject(notLeader);
    await post('election/resign', { leader });
    expect(await proclaim('four', leader)).toMatchObject(notLeader);
    expect((await post('election/resign', { leader })).status).toBe(200);
    const noLeader = { status: 500, json: { code: 2, message: 'election: no leader' } };
    expect(await post('election/leader', { name: b64('e') })).toMatchObject(noLeader);
    const noField = { code: 2, message: '"leader" field must be provided' };
    for (const call of ['resign', 'proclaim'])
      expect((await post(`election/${call}`, {})).json).toMatchObject(noField);
  });

  test('returns a retryable error to an observer after ten minutes without a leader', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const response = post('election/observe', { name: b64('e') });
    await settle();
    await vi.advanceTimersByTimeAsync(599_000);
    await settle();
    expect(group.sizes.sockets).toBe(1);
    await vi.advanceTimersByTimeAsync(1_000);
    expect(await response).toMatchObject({ status: 503, json: { code: 14 } });
    expect(group.sizes.sockets).toBe(0);
  });

  test('repeats the leader to an idle observer within 30 s, so that no proxy closes the stream', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    await campaign('e', 0xan, 'one');
    const request = new Request('http://x/v3/election/observe', {
      method: 'POST',
      body: JSON.stringify({ name: b64('e') }),
    });
    const { body } = await app.fetch(request, group.env);
    const reader = (body as ReadableStream<Uint8Array>).getReader();
    const first = await reader.read();
    await settle();
    await vi.advanceTimersByTimeAsync(28_000);
    expect(await reader.read()).toEqual(first);
    await reader.cancel();
    await settle();
    expect(group.sizes.sockets).toBe(0);
  });

  test('streams every leader and value to an observer', async () => {
    const request = new Request('http://x/v3/election/observe', {
      method: 'POST',
      body: JSON.stringify({ name: b64('e') }),
    });
    const response = app.fetch(request, group.env);
    await settle();
    const first = await campaign('e', 0xan, 'one');
    const reader = ((await response).body as ReadableStream<Uint8Array>).getReader();
    const readLeader = async () => {
      const { value } = await reader.read();
      const { result } = JSON.parse(new TextDecoder().decode(value)) as { result: Json };
      const { kv, header } = result as { kv: Json; header: Json };
      return [Buffer.from(String(kv.value), 'base64').toString(), header.revision];
    };
    expect(await readLeader()).toEqual(['one', '2']);
    await post('election/proclaim', { leader: first.json.leader, value: b64('more') });
    expect(await readLeader()).toEqual(['more', '3']);
    const second = campaign('e', 0xbn, 'two');
    await settle();
    group.cutAll();
    await post('election/resign', { leader: first.json.leader });
    await second;
    expect(await readLeader()).toEqual(['two', '5']);
    await reader.cancel();
  });
});
