// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/**
 * Sends one request of each kind through the router, and collects the bytes that outlast a version:
 * log entries, stored responses with the hashes of their requests, and a snapshot file.
 */
import { LogRows } from '../../../src/node-do/storage/log-rows.ts';
import type { Fleet } from '../../sim/fleet.ts';

type Step = readonly [method: string, path: string, body?: string | object];

const setUp: readonly Step[] = [
  ['POST', '/v1/leases', { ttl: '1h', id: '7' }],
  ['POST', '/v3/lease/grant', { TTL: 3_600, ID: '-9223372036854775807' }],
  ['POST', '/v3/auth/role/add', { name: 'reader' }],
  ['POST', '/v3/auth/user/add', { name: 'ann', options: { no_password: true } }],
];

/** These run twice: without and with an idempotency key. */
const writes: readonly Step[] = [
  ['PUT', '/v1/kv/greeting', 'hello'],
  ['PUT', '/v1/kv/empty', ''],
  ['PUT', '/v1/kv/Z%C3%BCrich%FF', '€'.repeat(50)],
  ['PUT', '/v1/kv/leased?lease=7', 'up'],
  ['PUT', '/v1/kv/session?ttl=30m', 'ann'],
  // Without this delete, today's router would add a step that renews the metadata.
  [
    'POST',
    '/v1/txn',
    {
      then: [
        { type: 'touch', key: 'session', ttl: '1h' },
        { type: 'delete', key: 'session\0metadata' },
      ],
    },
  ],
  ['POST', '/v1/increment/count', { by: -3 }],
  ['POST', '/v1/increment/rate', { ttl: '1h', max: 1 }],
  [
    'POST',
    '/v1/txn',
    {
      compare: [{ key: 'greeting', target: 'value', value: 'hello' }],
      then: [
        { type: 'put', key: 'greeting', value: 'goodbye', prev: true },
        { type: 'get', key: 'session' },
        { type: 'list', prefix: '' },
        { type: 'delete', key: 'empty', prev: true },
      ],
      else: [{ type: 'get', key: 'greeting' }],
    },
  ],
  ['POST', '/v3/kv/put', { key: btoa('etcd'), value: btoa('1'), lease: '-9223372036854775807' }],
  ['POST', '/v3/kv/put', { key: btoa('etcd'), value: btoa('2'), prev_kv: true }],
  [
    'POST',
    '/v3/kv/txn',
    {
      compare: [{ key: btoa('etcd'), target: 'VERSION', result: 'GREATER', version: 1 }],
      success: [{ request_txn: { success: [{ request_range: { key: btoa('leased') } }] } }],
      failure: [{ request_put: { key: btoa('etcd') } }],
    },
  ],
  ['POST', '/v3/kv/deleterange', { key: btoa('e'), range_end: btoa('f'), prev_kv: true }],
  ['DELETE', '/v1/kv/count'],
];

const cleanUp: readonly Step[] = [
  ['POST', '/v1/revert', { at: '2', prefix: 'greeting' }],
  ['POST', '/v3/kv/compaction', { revision: 3 }],
  ['POST', '/v3/lease/revoke', { ID: 7 }],
];

const hex = (bytes: unknown) => Buffer.from(bytes as Uint8Array).toString('hex');

/** `Deployment` is the `Fleet` of this version or of a release. */
export async function collectBytes(Deployment: typeof Fleet) {
  const fleet = new Deployment(1, { MEMBERS: '1' }, { groups: { size: 1 } });
  const { world } = fleet;
  fleet.latencyMs = () => 0;
  let count = 0;
  async function send([method, path, body]: Step, isOnce = false): Promise<Uint8Array> {
    count += 1;
    // Timestamps must not depend on how long earlier requests took.
    await world.pass(10_000 - (world.now % 10_000));
    const headers = {
      authorization: 'Bearer secret',
      ...(isOnce && { 'idempotency-key': String(count).padStart(32, '0') }),
    };
    const text = typeof body === 'object' ? JSON.stringify(body) : body;
    const response = await world.settle(fleet.fetch(path, { method, headers, body: text ?? null }));
    // The second increment of `rate` exceeds its limit.
    if (!response || (response.status >= 300 && !(isOnce && path.endsWith('/rate'))))
      throw new Error(`${method} ${path} failed: ${Buffer.from(response?.body ?? [])}`);
    return response.body;
  }
  for (const step of [...setUp, ...writes]) await send(step);
  for (const step of writes) await send(step, true);
  for (const step of cleanUp) await send(step);
  const snapshot = await send(['GET', '/v1/snapshot']);
  const sql = fleet.group('default').sql(1);
  const entries = new LogRows(sql, 0).entries(1, 1_000, 1e6, 1_000);
  return {
    entries: entries.flatMap(({ payload }) => (payload.type === 'data' ? hex(payload.data) : [])),
    responses: sql
      .all('SELECT key, request, result FROM kv_once ORDER BY seq')
      .map((row) => row.map(hex).join(' ')),
    snapshot: hex(snapshot).match(/.{1,96}/g),
  };
}
