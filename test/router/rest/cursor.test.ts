/** Paging through lists whose keys are too long for a header. */

import { beforeEach, describe, expect, test } from 'vitest';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';
import { type FakeMembers, fakeMembers } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const app = createRouter();
const long = 'k'.repeat(25_000);
/** The limit for a page's URL, including its cursor. */
const linkBytesMax = 1_500;
let fake: FakeMembers;

interface ListPage {
  readonly items: readonly { readonly key: string }[];
  readonly prefixes?: readonly { readonly prefix: string }[];
  readonly next_cursor: string | null;
}

beforeEach(async () => {
  beginIsolate();
  fake = fakeMembers(new RealLeader().script);
});

async function put(...keys: string[]): Promise<void> {
  const success = keys.map((key) => ({ request_put: { key: btoa(key), value: '' } }));
  const body = JSON.stringify({ success });
  expect((await app.request('/v3/kv/txn', { method: 'POST', body }, fake.env)).status).toBe(200);
}

/** Returns all entries by following the Link header. */
async function listAll(query: string, between = async () => {}): Promise<string[]> {
  const entries: string[] = [];
  for (let path: string | null = `/v1/kv?${query}`; path !== null;) {
    const response: Response = await app.request(path, {}, fake.env);
    expect(response.status).toBe(200);
    const { items, prefixes = [] } = (await response.json()) as ListPage;
    entries.push(...items.map(({ key }) => key), ...prefixes.map(({ prefix }) => prefix));
    const link: string | null = response.headers.get('link');
    expect(link?.length ?? 0).toBeLessThan(linkBytesMax);
    path = /^<([^>]*)>/.exec(link ?? '')?.[1] ?? null;
    await between();
  }
  return entries;
}

describe('a cursor is short, whatever the key', () => {
  test.each(['asc', 'desc'])('pages in %s order return each key once', async (order) => {
    const keys = ['a', `${long}1`, `${long}2`, `${long}3`, `${long}3x`, 'z'];
    await put(...keys);
    await put(`${long}2`);
    const all = await listAll(`prefix=&limit=1&order=${order}`);
    expect(all).toEqual(order === 'asc' ? keys : keys.toReversed());
  });

  test("pages form one snapshot even if the cursor's key is written or deleted", async () => {
    const keys = [1, 2, 3, 4].map((n) => `${long}${n}`);
    await put(...keys);
    let round = 0;
    const all = await listAll('prefix=k&limit=1', async () => {
      round += 1;
      await put(`${long}${round}`, `${long}${round}between`);
      const path = `/v1/kv/${long}${round}`;
      if (round % 2 === 0) await app.request(path, { method: 'DELETE' }, fake.env);
    });
    expect(all).toEqual(keys);
  });

  test('paging through a level returns each entry once', { tags: 'long' }, async () => {
    await put(`d/${long}`, `d/${long}/1`, `d/${long}/2`, `d/${long}1/1`, `d/${long}2`, 'd/z');
    const all = await listAll('prefix=d/&delimiter=/&limit=1');
    expect(all).toEqual([`d/${long}`, `d/${long}/`, `d/${long}1/`, `d/${long}2`, 'd/z']);
  });

  test('a cursor is resolved only within the listed range', async () => {
    await put(`${long}1`, `${long}2`);
    const first = await app.request('/v1/kv?prefix=k&limit=1', {}, fake.env);
    const { next_cursor } = (await first.json()) as ListPage;
    const other = await app.request(`/v1/kv?prefix=x&cursor=${next_cursor}`, {}, fake.env);
    expect(other.status).toBe(400);
  });
});

describe.each([
  ['/v1/kv?prefix=&', 'desc', 'asc', ['b', 'a']],
  ['/v1/kv?prefix=&', 'asc', 'desc', ['b', 'c']],
  ['/v1/changes?', 'asc', 'desc', ['b', 'c']],
])('a cursor of %s with the order %s', (path, order, other, rest) => {
  async function nextPage(query: string) {
    for (const key of 'abc') await put(key);
    const first = await app.request(`${path}limit=1&order=${order}`, {}, fake.env);
    const { next_cursor } = (await first.json()) as ListPage;
    return app.request(`${path}cursor=${next_cursor}${query}`, {}, fake.env);
  }

  test('continues in that order', async () => {
    expect((await (await nextPage('')).text()).match(/(?<="key":")\w/g)).toEqual(rest);
  });

  test('refuses the other order', async () => {
    expect((await nextPage(`&order=${other}`)).status).toBe(400);
  });
});

test('a cursor of the changes of some keys does not continue with all keys', async () => {
  for (const key of ['a/1', 'b', 'a/2']) await put(key);
  const changes = (query: string) => app.request(`/v1/changes?${query}`, {}, fake.env);
  const { next_cursor } = (await (await changes('prefix=a/&limit=1')).json()) as ListPage;
  expect((await changes(`cursor=${next_cursor}`)).status).toBe(400);
  const rest = await (await changes(`prefix=a/&cursor=${next_cursor}`)).text();
  expect(rest.match(/(?<="key":")[^"]+/g)).toEqual(['a/1']);
});

test('a cursor of 0.12.0, which has no order, continues in the requested one', async () => {
  await put('a', 'b', 'c');
  const cursor = Buffer.from('key.2.3.62').toString('base64url');
  const response = await app.request(`/v1/kv?prefix=&order=desc&cursor=${cursor}`, {}, fake.env);
  expect(await response.json()).toMatchObject({ items: [{ key: 'a' }], count: 3 });
});

test('a cursor from an earlier release still works, however long its key', async () => {
  await put('a', `${long}1`, `${long}2`, 'z');
  const hex = Buffer.from(`${long}1`).toString('hex');
  const cursor = Buffer.from(`key.2.4.${hex}`).toString('base64url');
  const response = await app.request(`/v1/kv?prefix=&cursor=${cursor}`, {}, fake.env);
  const { items } = (await response.json()) as ListPage;
  expect(items.map(({ key }) => key)).toEqual([`${long}2`, 'z']);
});
