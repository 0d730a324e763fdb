/** Pages of lists with keys that are longer than a header may be. */
import { beforeEach, describe, expect, test } from 'vitest';
import { createRouter } from '../../../src/router/app.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { type Fake, fakeMembers } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const app = createRouter();
const long = 'k'.repeat(25_000);
/** A page's URL and its cursor together. */
const linkBytesMax = 1_500;
let fake: Fake;

interface Page {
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

/** All entries, page by page, as the header Link leads. */
async function listed(query: string, between = async () => {}): Promise<string[]> {
  const shown: string[] = [];
  for (let path: string | null = `/v1/kv?${query}`; path !== null; ) {
    const answer: Response = await app.request(path, {}, fake.env);
    expect(answer.status).toBe(200);
    const { items, prefixes = [] } = (await answer.json()) as Page;
    shown.push(...items.map(({ key }) => key), ...prefixes.map(({ prefix }) => prefix));
    const link: string | null = answer.headers.get('link');
    expect(link?.length ?? 0).toBeLessThan(linkBytesMax);
    path = /^<([^>]*)>/.exec(link ?? '')?.[1] ?? null;
    await between();
  }
  return shown;
}

describe('a cursor is short, whatever the key', () => {
  test.each(['asc', 'desc'])('pages %s tell each key once', async (order) => {
    const keys = ['a', `${long}1`, `${long}2`, `${long}3`, `${long}3x`, 'z'];
    await put(...keys);
    await put(`${long}2`);
    const all = await listed(`prefix=&limit=1&order=${order}`);
    expect(all).toEqual(order === 'asc' ? keys : keys.toReversed());
  });

  test('pages are one snapshot though the key of a cursor is written or deleted', async () => {
    const keys = [1, 2, 3, 4].map((n) => `${long}${n}`);
    await put(...keys);
    let turn = 0;
    const all = await listed('prefix=k&limit=1', async () => {
      turn += 1;
      await put(`${long}${turn}`, `${long}${turn}between`);
      const path = `/v1/kv/${long}${turn}`;
      if (turn % 2 === 0) await app.request(path, { method: 'DELETE' }, fake.env);
    });
    expect(all).toEqual(keys);
  });

  test('a level in pages of one holds each entry once', async () => {
    await put(`d/${long}`, `d/${long}/1`, `d/${long}/2`, `d/${long}1/1`, `d/${long}2`, 'd/z');
    const all = await listed('prefix=d/&delimiter=/&limit=1');
    expect(all).toEqual([`d/${long}`, `d/${long}/`, `d/${long}1/`, `d/${long}2`, 'd/z']);
  });

  test('only keys of the list are looked at for it', async () => {
    await put(`${long}1`, `${long}2`);
    const first = await app.request('/v1/kv?prefix=k&limit=1', {}, fake.env);
    const { next_cursor } = (await first.json()) as Page;
    const other = await app.request(`/v1/kv?prefix=x&cursor=${next_cursor}`, {}, fake.env);
    expect(other.status).toBe(400);
  });
});

test('a cursor of the released version goes on, however long its key', async () => {
  await put('a', `${long}1`, `${long}2`, 'z');
  const hex = Buffer.from(`${long}1`).toString('hex');
  const cursor = Buffer.from(`key.2.4.${hex}`).toString('base64url');
  const answer = await app.request(`/v1/kv?prefix=&cursor=${cursor}`, {}, fake.env);
  const { items } = (await answer.json()) as Page;
  expect(items.map(({ key }) => key)).toEqual([`${long}2`, 'z']);
});
