/** GET /v1/locks and GET /v1/leases: contents, paging and permissions. */

import { beforeEach, describe, expect, test, vi } from 'vitest';
import { bytes, compact, grant, put, revoke, set } from '../../kv/support.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';
import { type FakeMembers, fakeMembers } from '../support/members.ts';
import { RealLeader, useFrozenClock } from '../support/real-leader.ts';

const app = createRouter();
const noon = Date.UTC(2026, 11, 21, 12);
let fake: FakeMembers;
let leader: RealLeader;

useFrozenClock(noon);
beforeEach(() => {
  beginIsolate();
  leader = new RealLeader();
  fake = fakeMembers(leader.script, { API_TOKEN: 's3cret' });
});

async function get(path: string, headers: Record<string, string> = {}) {
  const response = await app.request(path, { headers }, fake.env);
  return (await response.json()) as Record<string, unknown>;
}

/** Returns the headers of a client that may read the keys under these prefixes. */
async function readerOf(...prefixes: string[]): Promise<Record<string, string>> {
  const body = JSON.stringify({ scope: 'read', prefixes });
  const headers = { authorization: 'Bearer s3cret' };
  const response = await app.request('/v1/tokens', { method: 'POST', headers, body }, fake.env);
  return { authorization: `Bearer ${((await response.json()) as { token: string }).token}` };
}

const apply = (...commands: Uint8Array[]) => leader.apply(commands);

/** The client with this lease takes the lock, or waits for it. */
const enter = (name: string, lease: bigint, owner = '') => {
  const key = bytes(`${name}/${lease.toString(16)}`);
  return apply(grant(lease), put({ key, value: bytes(owner), lease }));
};

describe('locks', () => {
  test('are listed in one order, whether their keys are saved or still in memory', async () => {
    await enter('b', 1n);
    await enter('d', 2n);
    // A compaction saves everything before it.
    await apply(compact(2));
    await enter('a', 3n);
    await enter('c', -4n);
    await apply(revoke(2n));
    expect(await get('/v1/locks')).toMatchObject({
      locks: [{ name: 'a' }, { name: 'b' }, { name: 'c' }],
    });
  });

  test('are distinguished from elections by how they were acquired, whatever their value', async () => {
    const bodies = { 'elections/a/campaign': '{}', 'locks/b': '{"owner":"me"}' };
    for (const [path, body] of Object.entries(bodies))
      await app.request(`/v1/${path}`, { method: 'POST', body }, fake.env);
    expect(await get('/v1/locks')).toMatchObject({
      locks: [{ kind: 'election' }, { kind: 'lock' }],
    });
  });

  test('are listed with their holder and their queue', async () => {
    await enter('job', 7_587n, 'me');
    vi.setSystemTime(Date.now() + 1_000);
    await enter('job', 3n, 'second');
    vi.setSystemTime(Date.now() + 1_000);
    await enter('job', -26n, 'third');
    vi.setSystemTime(Date.now() + 1_000);
    await enter('other/one', 9n);
    await apply(set('job-data'), set('a/b', 'no lock'));
    await apply(put({ key: bytes('a/c'), lease: 9n }));
    const claim = (token: number, owner: string, lease: string, second: number) => ({
      token,
      owner,
      lease,
      since: `2026-12-21T12:00:0${second}.000Z`,
      expires_in: 57 + second,
    });
    expect(await get('/v1/locks')).toEqual({
      locks: [
        {
          name: 'job',
          kind: 'election',
          ...claim(2, 'me', '7587', 0),
          waiting: 2,
          queue: [claim(3, 'second', '3', 1), claim(4, 'third', '-26', 2)],
        },
        { name: 'other/one', kind: 'lock', ...claim(5, '', '9', 3), waiting: 0, queue: [] },
      ],
      next_cursor: null,
      revision: 8,
    });
    expect(await get('/v1/locks?prefix=oth')).toMatchObject({ locks: [{ name: 'other/one' }] });
    expect(await get('/v1/locks/job')).toMatchObject({ held: true, token: 2, owner: 'me' });
  });

  test('are paged in name order', async () => {
    const names = ['e', 'a', 'd', 'b', 'c'];
    for (const [n, name] of names.entries()) await enter(name, BigInt(10 + n));
    const found: string[] = [];
    let cursor = '';
    do {
      const page = await get(`/v1/locks?limit=2${cursor}`);
      found.push(...(page.locks as { name: string }[]).map(({ name }) => name));
      cursor = page.next_cursor === null ? '' : `&cursor=${page.next_cursor}`;
    } while (cursor !== '');
    expect(found).toEqual(names.sort());
  });

  test('are held by the oldest key, and disappear with their lease', async () => {
    await apply(set('job/config'));
    await enter('job', 5n);
    expect(await get('/v1/locks')).toMatchObject({
      locks: [{ token: 2, lease: null, expires_in: null, waiting: 1, queue: [{ lease: '5' }] }],
    });
    await apply(revoke(5n));
    expect(await get('/v1/locks')).toMatchObject({ locks: [] });
  });

  test('truncate a long owner at a character boundary', async () => {
    await enter('job', 5n, 'é'.repeat(1_000));
    await enter('job-2', 6n, `x${'é'.repeat(1_000)}`);
    expect(await get('/v1/locks')).toMatchObject({
      locks: [{ owner: 'é'.repeat(512) }, { owner: `x${'é'.repeat(511)}` }],
    });
  });

  test('are hidden from a token that may not read them', async () => {
    for (const [n, name] of ['shop/a', 'shop', 'other'].entries()) await enter(name, BigInt(5 + n));
    const seen = async (...prefixes: string[]) => {
      const { locks } = await get('/v1/locks', await readerOf(...prefixes));
      return (locks as { name: string }[]).map(({ name }) => name);
    };
    expect(await seen('shop/')).toEqual(['shop', 'shop/a']);
    expect(await seen('shop/a/', 'other/7')).toEqual(['shop/a']);
    expect(await seen('nothing')).toEqual([]);
  });
});

describe('leases', () => {
  beforeEach(async () => {
    await apply(grant(5n, 30n), grant(6n), grant(7n));
    await apply(put({ key: bytes('shop/a'), lease: 5n }), put({ key: bytes('b'), lease: 5n }));
    await apply(put({ key: bytes('b'), lease: 6n }));
  });

  test('are listed with their current keys', async () => {
    expect(await get('/v1/leases?keys=1')).toEqual({
      leases: [
        { id: '5', ttl: 30, granted_ttl: 30, keys: [{ key: 'shop/a' }] },
        { id: '6', ttl: 60, granted_ttl: 60, keys: [{ key: 'b' }] },
        { id: '7', ttl: 60, granted_ttl: 60, keys: [] },
      ],
      next_cursor: null,
      revision: 4,
    });
    const { leases } = await get('/v1/leases');
    expect(leases).toContainEqual({ id: '5', ttl: 30, granted_ttl: 30 });
  });

  test('are paged', async () => {
    const first = await get('/v1/leases?limit=2');
    expect(first).toMatchObject({ leases: [{ id: '5' }, { id: '6' }], next_cursor: '6' });
    const second = await get(`/v1/leases?limit=2&cursor=${first.next_cursor}`);
    expect(second).toMatchObject({ leases: [{ id: '7' }], next_cursor: null });
  });

  test('are hidden from a token that may read none of their keys', async () => {
    const shop = await readerOf('shop/');
    expect(await get('/v1/leases', shop)).toMatchObject({ leases: [{ id: '5' }] });
    expect(await get('/v1/leases?keys=1', await readerOf('b', 'shop/a'))).toMatchObject({
      leases: [{ keys: [{ key: 'shop/a' }] }, { keys: [{ key: 'b' }] }],
    });
    expect(await get('/v1/leases', await readerOf('c'))).toMatchObject({ leases: [] });
  });
});
