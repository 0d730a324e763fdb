/** List options for browsing keys: value previews, sizes, counts and search. */

import { beforeEach, describe, expect, test } from 'vitest';
import { bytes, del, put, set } from '../../kv/support.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';
import { type FakeMembers, fakeMembers } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const app = createRouter();
let fake: FakeMembers;
let leader: RealLeader;

beforeEach(() => {
  beginIsolate();
  leader = new RealLeader();
  fake = fakeMembers(leader.script, { API_TOKEN: 's3cret' });
});

async function get(path: string, headers: Record<string, string> = {}) {
  const response = await app.request(path, { headers }, fake.env);
  return (await response.json()) as Record<string, unknown>;
}

/** Returns the headers of a client that may read the keys under `prefix`. */
async function readerOf(prefix: string): Promise<Record<string, string>> {
  const body = JSON.stringify({ scope: 'read', prefixes: [prefix] });
  const headers = { authorization: 'Bearer s3cret' };
  const response = await app.request('/v1/tokens', { method: 'POST', headers, body }, fake.env);
  return { authorization: `Bearer ${((await response.json()) as { token: string }).token}` };
}

describe('value_bytes', () => {
  const itemsFor = async (query: string) => (await get(`/v1/kv?prefix=&${query}`)).items;

  test('truncates values, and reports their full size', async () => {
    await leader.apply([set('a', 'x'.repeat(5_000)), set('b', 'short'), set('c')]);
    expect(await itemsFor('value_bytes=3')).toMatchObject([
      { key: 'a', value: 'xxx', encoding: 'utf8', size: 5_000 },
      { key: 'b', value: 'sho', size: 5 },
      { key: 'c', value: '', size: 0 },
    ]);
    expect(await itemsFor('')).toMatchObject([{ size: 5_000 }, { value: 'short', size: 5 }, {}]);
    expect(await itemsFor('keys_only=1&value_bytes=0&sort=mod&order=desc')).toMatchObject([
      ...[
        { key: 'c', size: 0 },
        { key: 'b', size: 5 },
        { key: 'a', size: 5_000 },
      ],
    ]);
    for (const item of (await itemsFor('keys_only=1')) as object[])
      expect(item).not.toHaveProperty('size');
  });

  test.each([
    ['é€😀', 1, ''],
    ['é€😀', 2, 'é'],
    ['é€😀', 4, 'é'],
    ['é€😀', 8, 'é€'],
    ['é€😀', 9, 'é€😀'],
  ])('truncates %s at a character boundary for %i bytes', async (value, size, expected) => {
    await leader.apply([set('a', value)]);
    expect(await itemsFor(`value_bytes=${size}`)).toMatchObject([{ value: expected, size: 9 }]);
  });

  test('truncates binary values at the exact byte', async () => {
    await leader.apply([put({ key: bytes('a'), value: new Uint8Array([0xff, 0xc3, 0x28]) })]);
    expect(await itemsFor('value_bytes=1')).toMatchObject([{ value: '/w==', encoding: 'base64' }]);
  });
});

describe('counts', () => {
  beforeEach(async () => {
    await leader.apply([set('a/1'), set('a/2'), set('a/2'), set('a/b/3'), set('b/1'), set('one')]);
    await leader.apply([del({ key: bytes('a/1') }), set('b/2')]);
  });

  test('report the number of keys under each prefix, and its latest revision', async () => {
    expect(await get('/v1/kv?prefix=&delimiter=/&counts=1')).toMatchObject({
      items: [{ key: 'one' }],
      prefixes: [
        { prefix: 'a/', count: 2, mod_revision: 5 },
        { prefix: 'b/', count: 2, mod_revision: 9 },
      ],
    });
    const { prefixes } = await get('/v1/kv?prefix=&delimiter=/');
    expect(prefixes).toEqual([{ prefix: 'a/' }, { prefix: 'b/' }]);
  });

  test('respect the requested revision and range', async () => {
    expect(await get('/v1/kv?prefix=&delimiter=/&counts=1&revision=3')).toMatchObject({
      prefixes: [{ prefix: 'a/', count: 2, mod_revision: 3 }],
    });
    expect(await get('/v1/kv?start=a/2&end=b/2&delimiter=/&counts=1')).toMatchObject({
      prefixes: [
        { prefix: 'a/', count: 2 },
        { prefix: 'b/', count: 1, mod_revision: 6 },
      ],
    });
  });

  test('need a delimiter', async () => {
    expect(await get('/v1/kv?prefix=&counts=1')).toMatchObject({ code: 'bad-request' });
  });

  test("respect a token's permissions", async () => {
    const reader = await readerOf('a/');
    expect(await get('/v1/kv?prefix=a/&delimiter=/&counts=1', reader)).toMatchObject({
      prefixes: [{ prefix: 'a/b/', count: 1 }],
    });
    expect(await get('/v1/kv?prefix=&delimiter=/&counts=1', reader)).toMatchObject({
      code: 'permission-denied',
    });
  });
});

describe('contains', () => {
  const found = async (query: string) => {
    const { items, count, next_cursor } = await get(`/v1/kv?prefix=&${query}`);
    const names = (items as { key: string }[]).map(({ key }) => key);
    return [names, count, next_cursor === null];
  };

  test('matches keys and values, ignoring case', async () => {
    await leader.apply([
      set('app/PORT', '1'),
      set('app/b', '{"Port":80}'),
      set('c', 'Großer Ärger'),
    ]);
    await leader.apply([put({ key: bytes('d'), value: new Uint8Array([0xff, ...bytes('port')]) })]);
    expect(await found('contains=port')).toEqual([['app/PORT', 'app/b', 'd'], null, true]);
    expect(await found('contains=PoRT%22&keys_only=1')).toEqual([['app/b'], null, true]);
    expect(await found('contains=%C3%A4RGER')).toEqual([['c'], null, true]);
    expect(await found('contains=port&revision=2')).toEqual([['app/PORT'], null, true]);
    expect(await found('contains=port&min_mod_revision=3')).toEqual([['app/b', 'd'], null, true]);
    expect(await found('contains=nowhere')).toEqual([[], null, true]);
    expect(await get('/v1/kv?prefix=app/b&contains=port&value_bytes=2')).toMatchObject({
      items: [{ key: 'app/b', value: '{"', size: 11 }],
    });
  });

  test('pages through the matches at one revision', async () => {
    const long = 'x'.repeat(400);
    await leader.apply(['a', 'b', `c${long}`, `d${long}`, 'e'].map((key) => set(key, 'port')));
    const keys: string[] = [];
    let path: string | undefined = '/v1/kv?prefix=&contains=port&limit=1';
    while (path) {
      const response: Response = await app.request(path, {}, fake.env);
      const page = (await response.json()) as { items: { key: string }[]; revision: number };
      expect(page.revision).toBe(6);
      keys.push(...page.items.map(({ key }) => key[0] ?? ''));
      path = /^<([^>]*)>/.exec(response.headers.get('link') ?? '')?.[1];
      await leader.apply([set('f', 'port')]);
    }
    expect(keys).toEqual(['a', 'b', 'c', 'd', 'e']);
  });

  test.each(['delimiter=/', 'sort=mod', 'order=desc', 'count_only=1'])(
    'cannot be combined with %s',
    async (option) => {
      expect(await get(`/v1/kv?prefix=&contains=a&${option}`)).toMatchObject({
        code: 'bad-request',
      });
    },
  );

  test("respects a token's permissions", async () => {
    await leader.apply([set('a/1', 'port'), set('b/1', 'port')]);
    const reader = await readerOf('a/');
    expect(await get('/v1/kv?prefix=a/&contains=port', reader)).toMatchObject({
      items: [{ key: 'a/1' }],
    });
    expect(await get('/v1/kv?prefix=&contains=port', reader)).toMatchObject({
      code: 'permission-denied',
    });
  });
});
