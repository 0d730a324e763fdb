import assert from 'node:assert/strict';
import { deleteV1KvKey, getV1Kv, getV1KvKey, postV1Txn, putV1KvKey } from './orval-client';

const key = 'orval/a b#50%';
const value = 'Zürich "1"';

const put = await putV1KvKey(key, value);
assert.ok(put.status === 201);
const item = await getV1KvKey(key, { as: 'json' });
assert.ok(item.status === 200);
assert.equal(item.data.value, value);
const page = await getV1Kv({ prefix: 'orval/' });
assert.ok(page.status === 200 && 'items' in page.data);
assert.deepEqual(
  page.data.items.map((listed) => listed.key),
  [key],
);

const remove = (revision: number) =>
  deleteV1KvKey(key, {}, { headers: { 'if-match': `"${revision}"` } });
const conflict = await remove(1);
assert.ok(conflict.status === 412);
assert.equal(conflict.data.current_revision, put.data.revision);
const deleted = await remove(put.data.revision);
assert.ok(deleted.status === 200);
assert.equal(deleted.data.deleted, 1);

const txn = await postV1Txn({
  compare: [{ key, target: 'version', value: 0 }],
  // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
  then: [{ type: 'put', key, value: 'again' }],
});
assert.ok(txn.status === 200 && txn.data.succeeded);
console.log('done');
