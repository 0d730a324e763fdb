// biome-ignore-all lint/suspicious/noThenProperty: a field of a transaction's body; nobody awaits it.
/** A delayed request does not take a lock or claim that its client has given up. */
import { expect, test, vi } from 'vitest';
import { connect } from '../../client/index.ts';
import { StateReader } from '../../src/kv/state-reader.ts';
import { delayingFirstWrite, waysToLeave } from '../sim/late-requests.ts';
import { simulated } from './simulated.ts';

const token = 'secret';

test.each(Object.entries(waysToLeave))('a %s stays free', (_, leave) =>
  simulated(async ({ db, serve, fleet }) => {
    const late = delayingFirstWrite(serve, { token });
    await leave(late.db, 'locks/job');
    await fleet.sleep(8_000);
    const { revision } = await db.list({ prefix: 'locks/job' });
    await late.deliver();
    expect(await db.list({ prefix: 'locks/job' })).toMatchObject({ items: [], revision });
  }),
);

test.each(['released lock', 'claim whose work failed'] as const)(
  'a leader that had not applied the mark frees a %s again',
  (way) =>
    simulated(async ({ db, serve }) => {
      const late = delayingFirstWrite(serve, { token });
      await waysToLeave[way](late.db, 'locks/job');
      const spy = vi.spyOn(StateReader.prototype, 'isRetired').mockReturnValueOnce(false);
      await late.deliver().finally(() => spy.mockRestore());
      expect((await db.list({ prefix: 'locks/job' })).items).toEqual([]);
    }),
);

test('a caller that has lost a binary key to another one retires its claim', () =>
  simulated(async ({ db, serve, fleet }) => {
    const key = Uint8Array.of(255);
    const late = delayingFirstWrite(serve, { token });
    const result = late.db.remember(key, () => 'late');
    await fleet.sleep(1_000);
    await db.remember(key, () => 'other');
    expect(await result).toBe('other');
    await fleet.sleep(1_000);
    await db.delete(key);
    await late.deliver();
    expect(await db.get(key)).toBeNull();
  }));

test('a waiter whose ID someone else has retired queues with another one', () =>
  simulated(async ({ db, api, fleet }) => {
    const first = await db.acquireLock('locks/job');
    const waiting = db.withLock('locks/job', (lock) => lock.put('done', 1), { wait: '20s' });
    await fleet.sleep(1_000);
    const { items } = await db.list({ prefix: 'locks/job/' });
    const id = items.find(({ lease }) => lease !== first.lease)?.lease;
    const headers = { authorization: `Bearer ${token}`, prefer: 'retire' };
    expect(await api('DELETE', `/v1/leases/${id}`, undefined, headers)).toMatchObject({
      status: 200,
    });
    await db.heldLock(first).release();
    expect(await waiting).toMatchObject({ created: true });
  }));

test('a lock can serve as its own handle in JavaScript', () =>
  simulated(async ({ db }) => {
    await db.withLock('locks/job', (lock) => db.heldLock(lock as never).put('a', 1));
    expect((await db.get('a'))?.json()).toBe(1);
  }));

test('an undisturbed lock or claim retires nothing', () =>
  simulated(async ({ db, requests, fleet }) => {
    await waysToLeave['released lock'](db, 'locks/job');
    expect(requests).toHaveLength(2);
    await waysToLeave['claim whose work failed'](db, 'locks/job');
    expect(requests).toHaveLength(5);
    await fleet.sleep(1_000);
    expect(fleet.newestOf('default')?.responses.total).toBe(0);
  }));

test.each([
  [{ scope: 'read' }, 403, 200],
  [{ scope: 'write', prefixes: ['other/'] }, 403, 200],
  [{ scope: 'write', prefixes: ['locks/job'] }, 200, 404],
])('a token with %j gets %i when it retires an ID', (rights, status, afterwards) =>
  simulated(async ({ api }) => {
    const issued = await api('POST', '/v1/tokens', { name: 'a', ...rights });
    const headers = { authorization: `Bearer ${issued.json.token}`, prefer: 'retire' };
    const join = () => api('POST', '/v1/locks/locks/job', { lease: '7' });
    await join();
    expect(await api('DELETE', '/v1/leases/7', undefined, headers)).toMatchObject({ status });
    expect(await join()).toMatchObject({ status: afterwards });

    const [key, value] = ['locks/job', JSON.stringify({ claim: '0'.repeat(32) })];
    const compare = [{ key, target: 'value', value }];
    await api('POST', '/v1/txn', { compare, then: [{ type: 'get', key }] }, headers);
    const release = { compare, then: [{ type: 'delete', key }] };
    expect(await api('POST', '/v1/txn', release, headers)).toMatchObject({ status });
    const take = { then: [{ type: 'put', key, value }] };
    expect(await api('POST', '/v1/txn', take)).toMatchObject({ status: afterwards });
  }),
);

test('a claim is retired if a second node has overtaken the first', () =>
  simulated(async ({ db, serve }) => {
    let deliver: (() => Promise<Response>) | undefined;
    const spy = vi.spyOn(globalThis, 'fetch').mockImplementation((url, init) => {
      const send = () => serve(String(url), { ...init, signal: null });
      if (deliver || init?.method !== 'POST') return send();
      deliver = send;
      return new Promise(() => {});
    });
    const hedging = connect(['https://a.test', 'https://b.test'], { token, timeout: '4s' });
    await waysToLeave['claim whose work failed'](hedging, 'locks/job').finally(() =>
      spy.mockRestore(),
    );
    expect((await deliver?.())?.status).toBe(404);
    expect(await db.get('locks/job')).toBeNull();
  }));

test('a full tenant still releases a lock whose ID is to be retired', () =>
  simulated(async ({ db, api }) => {
    const handle = await db.acquireLock('locks/job');
    const alarm = await api('POST', '/v3/maintenance/alarm', {
      action: 'ACTIVATE',
      alarm: 'NOSPACE',
      memberID: '1',
    });
    expect(alarm.status).toBe(200);
    await db.heldLock({ ...handle, retire: true }).release();
    expect(await db.locks()).toEqual([]);
  }));
