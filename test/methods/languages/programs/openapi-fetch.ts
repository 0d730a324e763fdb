import assert from 'node:assert/strict';
import createClient from 'openapi-fetch';
import type { paths } from './schema';

const api = createClient<paths>({ baseUrl: 'http://127.0.0.1:8787' });
const path = { key: 'fetch/a b' };
const value = 'Zürich "1"';

const { data: put } = await api.PUT('/v1/kv/{key}', {
  params: { path },
  body: value,
  bodySerializer: (text) => text,
});
assert.ok(put?.created);
const { data: item } = await api.GET('/v1/kv/{key}', { params: { path, query: { as: 'json' } } });
assert.equal(item?.value, value);
const { data: page } = await api.GET('/v1/kv', { params: { query: { prefix: 'fetch/' } } });
assert.ok(page && 'items' in page);
assert.deepEqual(
  page.items.map(({ key }) => key),
  [path.key],
);

const remove = (revision: number) =>
  api.DELETE('/v1/kv/{key}', { params: { path, header: { 'if-match': `"${revision}"` } } });
assert.equal((await remove(1)).error?.current_revision, put.revision);
assert.equal((await remove(put.revision)).data?.deleted, 1);

const { data: txn } = await api.POST('/v1/txn', {
  body: {
    compare: [{ ...path, target: 'version', value: 0 }],
    // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
    then: [{ type: 'put', ...path, value: 'again' }],
  },
});
assert.ok(txn?.succeeded);
console.log('done');
