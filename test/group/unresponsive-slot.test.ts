/**
 * Reads from an isolate without a leader hint, while slot 1 is unresponsive and the group has left
 * slot 2.
 */

import { expect, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import {
  fakeMembers,
  hang,
  redirect,
  reply,
  success,
  useColdIsolate,
} from '../router/support/members.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
useColdIsolate();

test.each([
  ['place 2 was replaced by place 4', [1, 3, 4], 3],
  ['the group has left the founding places', [4, 5, 6], 5],
])('a read is served although slot 1 is unresponsive: %s', async (_, members, leader) => {
  const fake = fakeMembers((sent) => {
    const { slot: place } = sent;
    if (place === 1) return hang();
    if (!members.includes(place)) return redirect(Reason.NOT_BORN, 0, { places: members });
    if (place !== leader)
      return redirect(Reason.NOT_LEADER, leader, { term: 3n, confirmed: true, places: members });
    return reply({ outcome: success(sent).outcome, servedBy: { place, role: 'leader', term: 3n } });
  });
  const statuses: number[] = [];
  for (let n = 0; n < 3; n += 1) {
    const response = app.request(
      '/v3/kv/range',
      { method: 'POST', body: '{"key":"YQ=="}' },
      fake.env,
    );
    await vi.advanceTimersByTimeAsync(6_000);
    statuses.push((await response).status);
  }
  expect(statuses).toEqual([200, 200, 200]);
});
