import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { connect } from 'quorate/client';
import { createTestHarness } from 'wrangler';

// `npm test` builds the application. This runs that build, with an empty store.
const server = createTestHarness({ workers: [{ configPath: 'dist/server/wrangler.json' }] });
after(() => server.close());
const { origin } = (await server.listen()).url;
// This client has a visitor's permissions.
const db = connect(`${origin}/kv`);

test('counts each visit in the store', async () => {
  const visit = () => fetch(`${origin}/api/visit`, { method: 'POST', headers: { origin } });
  await Promise.all([visit(), visit()]);
  assert.deepEqual(await (await visit()).json(), { visits: 3 });
  assert.equal((await db.get('public/visits'))?.text(), '3');
});

test('lets visitors read only the public keys', async () => {
  await assert.rejects(db.get('private'), { status: 403 });
});
