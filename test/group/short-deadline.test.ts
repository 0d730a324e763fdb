/**
 * A write whose deadline is too short for a busy leader does not make other requests suspect that
 * leader.
 */

import { expect, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import {
  failure,
  fakeMembers,
  redirect,
  success,
  useIsolateWithLeader,
} from '../router/support/members.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const realSetImmediate = setImmediate;
/** Waits for the idempotency key to be hashed, which fake timers do not advance. */
const waitForHashing = async () => {
  for (let n = 0; n < 20; n += 1) await new Promise((resolve) => realSetImmediate(resolve));
};
useIsolateWithLeader(1);

test.each([
  [
    'a write with a key, proposed already',
    { 'idempotency-key': '"a"' },
    () => failure('OutcomeUnknown', true),
  ],
  ['a write with a key, not proposed yet', { 'idempotency-key': '"a"' }, () => failure('Timeout')],
  ['a plain write, proposed already', {}, () => failure('OutcomeUnknown', true)],
  ['a plain write, not proposed yet', {}, () => failure('Timeout')],
])('a short deadline causes no suspicion of the leader: %s', async (_, headers, late) => {
  const others: string[] = [];
  const fake = fakeMembers(async (sent) => {
    const { slot: place, request } = sent;
    const isShort = request.timeoutMs < 200;
    if (!isShort) others.push(`${place}${request.suspectTerm === undefined ? '' : ' doubting'}`);
    if (place !== 1)
      return redirect(Reason.NOT_LEADER, 1, {
        term: 3n,
        places: [1, 2, 3],
        confirmed: request.suspectTerm !== undefined,
      });
    if (!isShort) return success(sent);
    // Committing currently takes 80 ms. At its own deadline, the member reports what it knows.
    await new Promise((resolve) => setTimeout(resolve, request.timeoutMs));
    return late();
  });
  for (let n = 0; n < 10; n += 1) {
    const init = { method: 'PUT', body: 'x', headers };
    void app.request('/v1/kv/short?timeout=50ms', init, fake.env);
    await waitForHashing();
    await vi.advanceTimersByTimeAsync(200);
    void app.request('/v1/kv/a', {}, fake.env);
    void app.request('/v1/kv/a', { method: 'PUT', body: 'y' }, fake.env);
    await vi.advanceTimersByTimeAsync(1_000);
  }
  expect(new Set(others)).toEqual(new Set(['1']));
});
