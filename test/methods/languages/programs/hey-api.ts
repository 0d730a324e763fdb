import assert from 'node:assert/strict';
import { client } from './quorate/client.gen';
import {
  deleteV1KvKey,
  getV1Kv,
  getV1KvKey,
  getV1Watch,
  postV1Txn,
  putV1KvKey,
} from './quorate/sdk.gen';

client.setConfig({ baseUrl: 'http://127.0.0.1:8787' });
const path = { key: 'hey/a b' };
const value = 'Zürich "1"';

const { data: put } = await putV1KvKey({ path, body: value, query: { ttl: '60' } });
assert.ok(put?.created);
const { data: item } = await getV1KvKey({ path, query: { as: 'json' } });
assert.equal(item?.value, value);
const { data: page } = await getV1Kv({ query: { prefix: 'hey/' } });
assert.ok(page && 'items' in page);
assert.deepEqual(
  page.items.map(({ key }) => key),
  [path.key],
);

const { error } = await deleteV1KvKey({ path, headers: { 'if-match': '"1"' } });
assert.equal(error?.current_revision, put.revision);
const deleted = await deleteV1KvKey({ path, headers: { 'if-match': `"${put.revision}"` } });
assert.equal(deleted.data?.deleted, 1);

const { data: txn } = await postV1Txn({
  body: {
    compare: [{ ...path, target: 'version', value: 0 }],
    // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
    then: [{ type: 'put', ...path, value: 'again' }],
    else: null,
  },
});
assert.ok(txn?.succeeded);

const { stream } = await getV1Watch({
  query: { prefix: 'hey/', from: put.revision },
  headers: { accept: 'text/event-stream' },
});
const seen: (string | undefined)[] = [];
for await (const { events = [] } of stream) {
  seen.push(...events.map((event) => (event.type === 'put' ? event.value : 'deleted')));
  if (seen.length === 3) break;
}
assert.deepEqual(seen, [value, 'deleted', 'again']);
console.log('done');

export function callsWithoutAFormat() {
  // @ts-expect-error: it would receive the raw value, although its type is an item
  void getV1KvKey({ path });
  // @ts-expect-error: it would receive JSON lines, and yield nothing
  void getV1Watch({ query: path });
}
