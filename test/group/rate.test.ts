/**
 * After a member has returned RateLimited, the router rejects the tenant's requests itself until
 * the retry time.
 */

import { beforeEach, describe, expect, test, vi } from 'vitest';
import {
  type FakeMembers,
  fakeMembers,
  reply,
  success,
  useColdIsolate,
} from '../router/support/members.ts';
import { createRouter } from '../support/router.ts';

useColdIsolate();

const app = createRouter();
const refusal = { error: 'RateLimited', retryAfterMs: 400 };
const tooMany = () => reply({ outcome: { case: 'failure', value: refusal } });
let fake: FakeMembers;

beforeEach(() => {
  fake = fakeMembers(tooMany);
});

const send = (path: string, init: RequestInit = {}) => app.request(path, init, fake.env);
const range = { method: 'POST', body: '{"key":"YQ=="}' };

describe('a tenant that has used up its requests', () => {
  test('gets 429 with the time to wait, on both APIs', async () => {
    const first = await send('/t/busy/v1/kv/a');
    vi.advanceTimersByTime(400);
    for (const response of [first, await send('/t/busy/v3/kv/range', range)]) {
      expect(response.status).toBe(429);
      expect(response.headers.get('retry-after')).toBe('1');
      expect(response.headers.get('ratelimit')).toBe('"requests";r=0;t=1');
    }
    vi.advanceTimersByTime(400);
    const put = await send('/t/busy/v1/kv/a', { method: 'PUT', body: 'x' });
    const document = { code: 'rate-limited', retryable: true, outcome: 'not-applied' };
    expect(await put.json()).toMatchObject(document);
  });

  test('causes no further calls until the retry time, and does not affect other tenants', async () => {
    await send('/t/busy/v1/kv/a');
    fake.script = success;
    fake.sent.length = 0;
    vi.advanceTimersByTime(299);
    const both = Promise.all([send('/t/busy/v1/kv/a'), send('/t/busy/v3/kv/range', range)]);
    let isDone = false;
    void both.then(() => {
      isDone = true;
    });
    expect((await send('/t/calm/v3/kv/range', range)).status).toBe(200);
    await vi.advanceTimersByTimeAsync(99);
    // A client that retries at once is delayed.
    expect(isDone).toBe(false);
    await vi.advanceTimersByTimeAsync(1);
    expect((await both).map(({ status }) => status)).toEqual([429, 429]);
    expect(fake.sent.map(({ tenant }) => tenant)).toEqual(['calm']);
    vi.advanceTimersByTime(1);
    expect((await send('/t/busy/v3/kv/range', range)).status).toBe(200);
  });

  test('can still renew its leases and compact its history', async () => {
    await send('/t/busy/v1/kv/a');
    fake.sent.length = 0;
    fake.script = success;
    await send('/t/busy/v3/lease/keepalive', { method: 'POST', body: '{"ID":"7"}' });
    await send('/t/busy/v3/kv/compaction', { method: 'POST', body: '{"revision":"3"}' });
    const operations = fake.sent.map(({ request }) => request.op.case);
    expect(operations).toContain('leaseKeepAlive');
    expect(operations).toContain('command');
  });
});
