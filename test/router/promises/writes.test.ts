// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Crosses every kind of write with conditions, fences and idempotency keys. */
import { describe, expect, test } from 'vitest';
import { type Simulated, simulated } from '../../client/simulated.ts';

type Write = readonly [method: string, path: string, body?: object | undefined];

const keyWrites: Write[] = [
  ['PUT', 'kv/a', {}],
  ['PUT', 'kv/a?ttl=1h', {}],
  ['POST', 'touch/a', { ttl: '1h' }],
  ['DELETE', 'kv/a'],
];
const writes: Write[] = [
  ...keyWrites,
  ['DELETE', 'kv?prefix=a'],
  ['POST', 'increment/a', {}],
  ['POST', 'txn', { then: [{ type: 'put', key: 'a', value: '2', ttl: '1h' }] }],
];

/** Resets the key, and sends the write. `NOW` in a header stands for the key's revision. */
async function attempt(
  { api, direct, fleet }: Simulated,
  [method, path, body]: Write,
  headers: object,
) {
  const { revision } = await direct.put('a', 1);
  const filled = JSON.parse(JSON.stringify(headers).replaceAll('NOW', String(revision)));
  const { status, json } = await api(method, `/v1/${path}`, body, filled);
  const isApplied = fleet.group('default').status(1).revision !== revision;
  if (json.code === 'precondition-failed') expect(json.current_revision).toBe(revision);
  return { status, json, result: isApplied ? 'applied' : json.code };
}

describe.each(writes.map((write) => [`${write[0]} ${write[1]}`, write] as const))(
  '%s',
  (_, write) => {
    test('is applied only with the fence of the holder', () =>
      simulated(async (site) => {
        const { token, lease } = await site.direct.acquireLock('job', { anyName: true });
        await site.api('POST', '/v1/locks/job', { lease: '7', queue: true });
        for (const [fence, preferred, expected] of [
          [`job=${token}`, '', 'applied'],
          [`job=${token}`, lease, 'applied'],
          [`job=${token}`, '7', 'fenced-out'],
          [`job=${token + 1}`, '7', 'fenced-out'],
          [`job=${token - 1}`, '', 'fenced-out'],
          [`other=${token}`, '', 'fenced-out'],
        ] as const) {
          const headers = { 'kv-fence': fence, prefer: `lock-lease=${preferred}` };
          const { result, json } = await attempt(site, write, headers);
          expect(result, `${fence} ${preferred}`).toBe(expected);
          if (result !== 'applied') expect(json.token).toBe(Number(fence.split('=')[1]));
        }
      }));

    test('is applied once for each key, whatever its timeout', () =>
      simulated(async (site) => {
        const [method, path, body] = write;
        const key = { 'idempotency-key': 'k' };
        const later: Write = [method, `${path}${path.includes('?') ? '&' : '?'}timeout=3s`, body];
        const first = await attempt(site, write, key);
        expect(await attempt(site, later, key)).toEqual({ ...first, result: undefined });
        for (const [more, expected] of [
          [{ 'kv-fence': 'job=1' }, 'idempotency-mismatch'],
          [{ 'idempotency-key': 'other' }, 'applied'],
        ] as const)
          expect((await attempt(site, write, { ...key, ...more })).result).toBe(expected);
      }));
  },
);

test.for(keyWrites)('%s %s is applied only if its conditions hold', (write) =>
  simulated(async (site) => {
    for (const [tags, matches] of [
      ['"NOW"', true],
      ['"1", "NOW"', true],
      ['*', true],
      ['"1"', false],
      ['"1", "999"', false],
    ] as const)
      for (const header of ['if-match', 'if-none-match']) {
        const expected = matches === (header === 'if-match') ? 'applied' : 'precondition-failed';
        expect((await attempt(site, write, { [header]: tags })).result, header + tags).toBe(
          expected,
        );
      }
    const ambiguous = { 'if-match': '"1", "NOW"', 'idempotency-key': 'k' };
    expect((await attempt(site, write, ambiguous)).result).toBe('bad-request');
  }),
);

test('a write reports the same facts with and without a condition', () =>
  simulated(async ({ api }) => {
    await api('POST', '/v1/leases', { ttl: 60, id: '7' });
    const prev = expect.objectContaining({ key: 'a', value: '{}' });
    const expiring = { ttl: 90, lease: expect.any(String), expires_at: expect.any(String) };
    for (const headers of [{}, { 'if-none-match': '"1"' }])
      for (const [method, query, status, fields] of [
        ['PUT', 'prev=1', 201, { created: true, prev: null }],
        ['PUT', 'prev=1', 200, { created: false, prev }],
        ['PUT', 'lease=7', 200, { created: false, lease: '7' }],
        ['PUT', 'ttl=90', 200, { created: false, ...expiring }],
        ['DELETE', 'prev=1', 200, { deleted: 1, prev }],
        ['DELETE', 'prev=1', 200, { deleted: 0, prev: null }],
        ['PUT', 'ttl=90', 201, { created: true, ...expiring }],
        ['DELETE', '', 200, { deleted: 1 }],
      ] as const) {
        const response = await api(
          method,
          `/v1/kv/a?${query}`,
          method === 'PUT' ? {} : undefined,
          headers,
        );
        expect(response).toEqual({ status, json: { revision: expect.any(Number), ...fields } });
      }
  }));
