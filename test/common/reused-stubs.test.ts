/** When a stub is reused. */

import { expect, it, onTestFinished, vi } from 'vitest';
import { ReusedStubs } from '../../self-hosted/worker/reused-stubs.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import type { MemberStub } from '../../src/common/runtime/stubs.ts';
import { send } from '../../src/group/call.ts';
import { anonymous } from '../../src/group/credentials.ts';
import { ping } from '../../src/group/hedge-timer.ts';
import { RequestTimer } from '../../src/group/request-timer.ts';
import { routing } from '../support/routing.ts';

function setUp() {
  const clock = { nowMs: 0 };
  const stubs = new ReusedStubs(() => clock.nowMs);
  const use = (slot: number, call = async (stub: MemberStub) => stub) =>
    stubs.use(slot, () => ({}) as MemberStub, call);
  return { clock, use };
}

it('reuses a stub for its own slot, and for one call at a time', async () => {
  const { use } = setUp();
  const first = await use(2);
  const later = await Promise.all([use(3), use(2), use(2)]);
  expect(later.map((stub) => stub === first)).toEqual([false, true, false]);
});

it('replaces a stub that has failed', async () => {
  const { use } = setUp();
  const first = await use(2);
  await expect(use(2, () => Promise.reject(new Error('crashed')))).rejects.toThrow('crashed');
  expect(await use(2)).not.toBe(first);
});

it('replaces an idle stub, because its object may have crashed unnoticed', async () => {
  const { clock, use } = setUp();
  const first = await use(2);
  clock.nowMs += 1_000;
  expect(await use(2)).not.toBe(first);
});

it.each([
  ['a socket', '1', true, 1],
  ['an ordinary request', '1', false, 3],
  ['a socket on Cloudflare', '', true, 3],
])('the calls of %s', async (_, SERVING_SINCE, isShared, stubs) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const get = vi.fn(() => ({ fetch: async () => new Response() }));
  const env = { SERVING_SINCE, RAFT_NODE: { get, idFromName: String }, routing } as never;
  const call = {
    env,
    tenant: 'a' as TenantId,
    kind: 'read',
    op: ping,
    credentials: anonymous,
    timer: new RequestTimer({ isShared }),
  } as const;
  for (let n = 0; n < 3; n += 1) await send(call, 1, 1_000).reply;
  expect(get).toHaveBeenCalledTimes(stubs);
});

it.each([
  ['read', 1],
  ['write', 3],
] as const)('three framed requests that %s need %i stubs', async (kind, stubs) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const get = vi.fn(() => ({ fetch: async () => new Response() }));
  const env = { SERVING_SINCE: '1', RAFT_NODE: { get, idFromName: String }, routing } as never;
  const client = {
    signal: new AbortController().signal,
    timer: new RequestTimer({ isShared: true }),
  };
  const call = { env, tenant: 'a' as TenantId, kind, op: ping, credentials: anonymous, client };
  for (let n = 0; n < 3; n += 1) await send(call, 1, 1_000).reply;
  expect(get).toHaveBeenCalledTimes(stubs);
});
