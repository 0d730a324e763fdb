// @module-tag long
/** Which requests of real clients an overloaded node serves first. */

import { expect, it, vi } from 'vitest';
import { connect } from '../../client/index.ts';
import { gate } from '../../self-hosted/worker/routing/admission/gate.ts';
import { sleep } from '../../src/common/runtime/clock.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { releasedClient } from '../support/released-client.ts';
import { createRouter } from '../support/router.ts';

function start() {
  const vars = { MEMBERS: '1', OPEN_DEFAULT: 'true', SERVING_SINCE: '1' } as Partial<RouterEnv>;
  const { env } = new ManualFleet(vars, { isRealTime: true }).fake;
  const app = createRouter();
  const fetch = async (url: string, init: RequestInit = {}) => app.request(url, init, env);
  const seen = { vital: 0 };
  /** From now on, the gate refuses all requests that are not vital. */
  const overload = () =>
    vi.spyOn(gate(), 'enter').mockImplementation((entrant) => {
      if (entrant.urgency() === 'ordinary') return Promise.resolve(null);
      seen.vital += 1;
      return () => {};
    });
  return { fetch, overload, seen };
}

const libraries = [
  ['this version', () => connect],
  ['the last release', () => releasedClient().connect],
] as const;

it.each(libraries)('the client of %s keeps and releases its locks', async (_, library) => {
  const { fetch, overload } = start();
  const db = library()({ fetch });
  const lock = db.heldLock(await db.acquireLock('locks/job', { ttl: '1h' }));
  const gating = overload();
  await expect(db.put('a', '', { timeout: '500ms' })).rejects.toMatchObject({
    code: 'overloaded',
    retryable: true,
    outcome: 'not-applied',
  });
  await lock.renew();
  await lock.release();
  gating.mockRestore();
  expect([await db.locks(), await db.get('a')]).toEqual([[], null]);
});

it.each(libraries)(
  'the client of %s renews, completes and releases its claims',
  async (_, library) => {
    const { fetch, overload, seen } = start();
    const db = library()({ fetch });
    const work = async () => {
      overload();
      while (seen.vital === 0) await sleep(50);
      return 'done';
    };
    expect(await db.remember('kept', work, { claimTtl: '6s' })).toBe('done');
    vi.mocked(gate().enter).mockRestore();
    const fail = () => overload() && Promise.reject(new Error('failed'));
    await expect(db.remember('released', fail)).rejects.toThrow('failed');
    vi.mocked(gate().enter).mockRestore();
    expect((await db.get('released'))?.text() ?? '').not.toContain('claim');
  },
);

it("etcd's clients renew leases and release locks, and health checks pass", async () => {
  const { fetch, overload } = start();
  const post = (path: string, body: object) =>
    fetch(`/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
  await post('lease/grant', { ID: 255, TTL: 3_600 });
  const { token } = (await (await fetch('/v1/locks/rest', { method: 'POST' })).json()) as {
    token: number;
  };
  overload();
  const key = btoa('job/ff');
  const compare = [{ key, target: 'CREATE', create_revision: 0 }];
  const statuses = [
    await post('kv/deleterange', { key: btoa('job/other') }),
    await post('lease/keepalive', { ID: 255 }),
    await post('kv/deleterange', { key }),
    await post('kv/txn', { compare, success: [{ request_delete_range: { key } }] }),
    await post('lock/unlock', { key }),
    await post('lease/revoke', { ID: 255 }),
    await fetch('/v1/locks/rest', { method: 'DELETE', headers: { 'if-match': `"${token}"` } }),
    await fetch('/health'),
    await post('kv/range', { key: btoa('health') }),
    await post('kv/range', { key: btoa('/registry/health') }),
  ].map(({ status }) => status);
  expect(statuses).toEqual([429, 200, 200, 200, 200, 200, 200, 200, 200, 200]);
  for (const { headers } of [await fetch('/v1/kv/a'), await post('kv/range', { key })])
    expect(headers.get('retry-after')).toBe('1');
});
