/** Consensus rule 26: a resend is never applied twice, however late it is. */
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { type Client, connect } from '../../client/index.ts';
import { hour, minute } from '../sim/disaster.ts';
import { evictResponses } from '../sim/evictions.ts';
import { Fleet } from '../sim/fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: Fleet;
let db: Client;
const options = { token: 'secret', timeout: '48h', breaker: false } as const;
const operator = { authorization: 'Bearer secret' };
const serve = (url: string, init?: RequestInit) => fleet.stream(new Request(url, init));

beforeEach(async () => {
  beginIsolate();
  fleet = new Fleet(1);
  fleet.world.now = Date.parse('2027-01-01T00:00:00Z');
  performance.now = Date.now;
  db = connect({ fetch: serve }, options);
  await fleet.world.settle(db.put('credits', 100));
});
afterEach(() => void Reflect.deleteProperty(performance, 'now'));

const debits = {
  increment: (client: Client) => client.increment('credits', { by: -10, once: true }),
  update: (client: Client) => client.update<number>('credits', (credits = 0) => credits - 10),
  transaction: (client: Client) => client.transaction((tx) => tx.increment('credits', { by: -10 })),
};

/** The connection breaks at the first idempotent write, until `outage` ends. Returns the outcome and the balance. */
async function debitAcross(
  lost: 'request' | 'response',
  outage: () => Promise<unknown>,
  debit: (client: Client) => Promise<unknown> = debits.increment,
) {
  let state = 'before';
  const fetch = async (url: string, init: RequestInit = {}) => {
    if (state === 'before' && new Headers(init.headers).has('idempotency-key')) {
      state = 'cut';
      if (lost === 'response') await serve(url, init);
      void outage().then(() => {
        state = 'after';
      });
    }
    if (state === 'cut') throw new Error('connection lost');
    return serve(url, init);
  };
  const outcome = await fleet.world.settle(debit(connect({ fetch }, options))).then(
    () => 'ok',
    ({ code, outcome, retryable }) => `${code} ${outcome} ${retryable}`,
  );
  return [outcome, (await fleet.world.settle(db.get('credits')))?.json()];
}

const unknown = 'resend-too-late unknown false';
const wait = () => fleet.sleep(3 * minute);
const other = () => db.put('other', 1, { once: true });
const evict = () => evictResponses(fleet.group('default'), () => db.get('credits'));

describe('rule 26: late resends', () => {
  test.each(Object.entries(debits))('a forgotten %s is not repeated', async (_, debit) => {
    expect(await debitAcross('response', () => wait().then(evict), debit)).toEqual([unknown, 90]);
  });

  test('a page sends the age without Prefer, which a gateway may not allow', async () => {
    vi.stubGlobal('location', { origin: 'https://app.example' });
    onTestFinished(() => void vi.unstubAllGlobals());
    const sent = vi.spyOn(fleet, 'stream');
    expect(await debitAcross('response', () => wait().then(evict), debits.update)).toEqual([
      unknown,
      90,
    ]);
    expect(sent.mock.calls.filter(([{ headers }]) => headers.has('prefer'))).toEqual([]);
  });

  test('a newer response does not vouch for a forgotten one', async () => {
    const outage = () => wait().then(other).then(evict);
    expect(await debitAcross('response', outage)).toEqual([unknown, 90]);
  });

  test.each(['request', 'response'] as const)('a lost %s outlasts a long outage', async (lost) => {
    expect(await debitAcross(lost, wait)).toEqual(['ok', 90]);
  });

  test('a response that is kept beyond its day is replayed', { tags: 'long' }, async () => {
    expect(await debitAcross('response', () => fleet.sleep(25 * hour))).toEqual(['ok', 90]);
  });

  test('evictions before the first attempt do not stop a late resend', async () => {
    await fleet.world.settle(other().then(wait).then(other).then(evict).then(wait));
    expect(await debitAcross('request', wait)).toEqual(['ok', 90]);
  });

  test('nor does the eviction of yesterday’s response during the outage', async () => {
    await fleet.world.settle(other());
    await fleet.world.pass(25 * hour);
    const outage = () =>
      other()
        .then(() => fleet.request('POST', '/v1/tokens', { scope: 'read' }))
        .then(wait)
        .then(async () => fleet.group('default').stopAll());
    expect(await debitAcross('request', outage)).toEqual(['ok', 90]);
  });

  test('a response that was evicted for its age is not repeated', { tags: 'long' }, async () => {
    const outage = () => fleet.sleep(25 * hour).then(other);
    expect(await debitAcross('response', outage)).toEqual([unknown, 90]);
  });

  test('evictions never stop an early resend', async () => {
    await fleet.world.settle(other().then(wait).then(evict));
    expect(await debitAcross('request', () => fleet.sleep(10_000))).toEqual(['ok', 90]);
  });

  test('a tenant that was restored meanwhile only replays', { tags: 'long' }, async () => {
    const save = async () =>
      (await fleet.fetch('/v1/snapshot', { headers: operator }))?.body ?? null;
    const restore = (body: BodyInit | null) =>
      fleet.fetch('/v1/restore?replace=1', { method: 'POST', headers: operator, body });
    const earlier = await fleet.world.settle(save());
    expect(await debitAcross('response', () => save().then(restore))).toEqual(['ok', 90]);
    expect(await debitAcross('response', () => restore(earlier))).toEqual([unknown, 100]);
    await fleet.world.pass(1_000);
    expect(await debitAcross('request', wait)).toEqual(['ok', 90]);
  });

  test('a response that is only slightly older does not vouch for the first attempt', async () => {
    await fleet.world.settle(other());
    await fleet.world.pass(minute);
    const outage = () => wait().then(other).then(evict);
    expect(await debitAcross('request', outage)).toEqual([unknown, 100]);
  });

  test('a leader without a quorum does not decide from its own state', async () => {
    const headers = { ...operator, 'idempotency-key': 'k', prefer: 'resend-age=600' };
    const put = () => fleet.world.settle(fleet.fetch('/v1/kv/a', { method: 'PUT', headers }));
    expect((await put())?.status).toBe(201);
    fleet.group('default').drop = ({ from }) => from > 0;
    expect((await put())?.status).toBeGreaterThanOrEqual(503);
  });

  test('a resend does not reach the next tenant of its name', async () => {
    const recreate = () => fleet.request('DELETE', '/admin/tenants/default');
    expect(await debitAcross('response', recreate)).toEqual([unknown, undefined]);
  });

  test('a resend does not reach an undeleted tenant, but outlasts a change of settings', async () => {
    const path = '/admin/tenants/default';
    await fleet.world.settle(
      fleet
        .request('DELETE', path)
        .then(() => db.put('credits', 50))
        .then(wait),
    );
    const undelete = () =>
      fleet.request('POST', `${path}/undelete`, { id: 'default', replace: true });
    expect(await debitAcross('response', undelete)).toEqual([unknown, 100]);
    await fleet.world.pass(1_000);
    const change = () => fleet.request('PATCH', path, { quota_bytes: 1 << 24 });
    expect(await debitAcross('request', change)).toEqual(['ok', 90]);
  });

  test('a late resend is authorized and compared like any other', async () => {
    const settle = fleet.world.settle.bind(fleet.world);
    const { id, token } =
      (await settle(fleet.request('POST', '/v1/tokens', { scope: 'write' })))?.json ?? {};
    const headers = {
      authorization: `Bearer ${token}`,
      'idempotency-key': 'k',
      prefer: 'resend-age=600',
    };
    const put = async (body: string) =>
      (await settle(fleet.fetch('/v1/kv/a', { method: 'PUT', headers, body })))?.status;
    expect([await put('1'), await put('1'), await put('2')]).toEqual([201, 201, 422]);
    await settle(fleet.request('DELETE', `/v1/tokens/${id}`));
    expect(await put('1')).toBe(401);
  });
});
