/** Which requests of `kvNamespace` an embedded store may serve past pending writes (consensus rule 24). */
import { expect, test } from 'vitest';
import { kvNamespace } from '../../client/entries/kv.ts';
import { connect } from '../../client/index.ts';
import { problem } from './fake.ts';
import { inProcess } from './in-process.ts';

function open(store: object = { cacheKey: [{}, ''] }) {
  const service = inProcess();
  const marks: boolean[] = [];
  const refusals: (() => Response)[] = [];
  const fetch = async (url: string, init: RequestInit & { ignoresRevision?: boolean } = {}) => {
    marks.push(init.ignoresRevision === true);
    return refusals.pop()?.() ?? service.fetch(url, init);
  };
  const db = connect({ fetch, ...store });
  const marksOf = (call: Promise<unknown>) => call.then(() => marks.splice(0));
  return { db, kv: kvNamespace(db), marksOf, refusals };
}

const keys = (length: number) => Array.from({ length }, (_, n) => `k${n}`);

test('only a first request that covers all keys of its read is marked', async () => {
  const { db, kv, marksOf, refusals } = open();
  expect(await marksOf(kv.put('a', '1'))).toEqual([false]);
  expect(await marksOf(kv.get('a'))).toEqual([true]);
  expect(await marksOf(kv.get(keys(64)))).toEqual([true]);
  expect(await marksOf(kv.getWithMetadata(keys(64)))).toEqual([true]);
  expect(await marksOf(kv.list())).toEqual([true]);
  expect(await marksOf(kv.getWithMetadata(keys(65)))).toEqual([false, false]);
  expect(await marksOf(db.get('a'))).toEqual([false]);
  refusals.push(problem(413, 'reply-too-large') as () => Response);
  expect(await marksOf(kv.get(keys(2)))).toEqual([true, false, false]);
});

test('other bindings get no mark', async () => {
  const { kv, marksOf } = open({});
  expect(await marksOf(kv.get('a'))).toEqual([false]);
});
