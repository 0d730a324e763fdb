/**
 * The operator's audit log records each change under /admin once, with its author and client
 * address.
 */
import { beforeEach, expect, test } from 'vitest';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);
const path = '/admin/tenants/acme';

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1' });
});

interface Entry {
  readonly who: string;
  readonly client: string;
  readonly action: string;
  readonly subject: string;
  readonly detail: object;
}

async function auditLines(at = '/admin/audit'): Promise<string[]> {
  const { json } = await send('GET', at);
  const entries: Entry[] = json.entries;
  return entries
    .toReversed()
    .map((entry) => `${entry.who} ${entry.action} ${entry.subject}`.trim());
}

test('the audit log records every change and who made it', async () => {
  const { json: token } = await send('POST', '/admin/tokens', { scope: 'tenants:write' });
  const byToken = { authorization: `Bearer ${token.token}`, 'cf-connecting-ip': '192.0.2.7' };
  await send('PUT', path, { labels: { plan: 'gold' } }, byToken);
  await send('PUT', path, { labels: { plan: 'gold' } });
  await send('PATCH', path, { state: 'suspended' }, byToken);
  await send('PATCH', path, { state: 'suspended' });
  await send('PATCH', path, { size: 7 });
  await send('DELETE', path);
  await send('POST', `${path}/undelete`, { id: 'acme' });
  await send('DELETE', path);
  await send('DELETE', `${path}?purge=1&id=acme`);
  await send('POST', '/admin/token-keys');
  await send('DELETE', '/admin/token-keys/1');
  await send('DELETE', `/admin/tokens/${token.id}`);
  expect(await auditLines()).toEqual([
    `operator token-create ${token.id}`,
    `operator:${token.id} tenant-create acme`,
    `operator:${token.id} tenant-change acme`,
    'operator tenant-delete acme',
    'operator tenant-undelete acme',
    'operator tenant-delete acme',
    'operator tenant-purge acme',
    'operator token-key-add 2',
    'operator token-key-drop 1',
    `operator token-revoke ${token.id}`,
  ]);
  const { entries } = (await send('GET', '/admin/audit?before=4&limit=2')).json;
  expect(entries).toMatchObject([
    { number: 3, client: '192.0.2.7', detail: { id: 'acme', state: 'suspended' } },
    { number: 2, client: '192.0.2.7', detail: { id: 'acme', labels: ['plan'] } },
  ]);
});

test("a tenant's own log names the operator's token", async () => {
  const { json: token } = await send('POST', '/admin/tokens', { scope: 'tenants:write' });
  await send('PUT', path, {}, { authorization: `Bearer ${token.token}` });
  await send('PATCH', path, { quota_bytes: 2 ** 20 });
  const { json } = await send('GET', '/t/acme/v1/audit');
  expect(json.entries.map(({ who }: Entry) => who)).toEqual(['operator', `operator:${token.id}`]);
});

test('reading the audit log does not create the registry', async () => {
  expect((await send('GET', '/admin/audit')).json).toEqual({ entries: [], before: null });
  expect(fleet.createdGroups()).toEqual([]);
});
