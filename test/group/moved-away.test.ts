/** The group has moved away from slots 1 to 3, which are unreachable. Slots 4 and 5 redirect to it. */

import { expect, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import { parseMemberName } from '../../src/common/protocol/member.ts';
import {
  calledSlots,
  fakeMembers,
  lost,
  redirect,
  reply,
  success,
  useColdIsolate,
} from '../router/support/members.ts';
import { cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const members = [6, 7, 8];
useColdIsolate();

test.each([
  ['with an empty cache', () => {}],
  [
    'that has cached the former members',
    () => cacheLeaderHint('default', { place: 2, term: 3n, places: [1, 2, 3] }),
  ],
])('a moved group is found by an isolate %s', async (_, before) => {
  before();
  const fake = fakeMembers((sent) => {
    const { slot: place } = sent;
    if (place <= 3) return lost();
    if (!members.includes(place)) return redirect(Reason.NOT_BORN, 0, { places: members });
    if (place !== 7)
      return redirect(Reason.NOT_LEADER, 7, { term: 9n, confirmed: true, places: members });
    return reply({ outcome: success(sent).outcome, servedBy: { place, role: 'leader', term: 9n } });
  });
  const statuses: number[] = [];
  for (let n = 0; n < 4; n += 1) {
    const init = { method: 'POST', body: '{"key":"YQ=="}' };
    const response = app.request('/v3/kv/range', init, fake.env);
    await vi.advanceTimersByTimeAsync(6_000);
    statuses.push((await response).status);
  }
  expect([statuses, calledSlots(fake)]).toEqual([[200, 200, 200, 200], expect.anything()]);
});

test('/v1/status reports the moved group’s leader', async () => {
  const fake = fakeMembers(() => lost());
  fake.onOtherRequest = (name) => {
    const place = parseMemberName(name)?.place ?? 0;
    if (place <= 3) return lost();
    const role = place === 7 ? 'leader' : 'follower';
    return Response.json({ place, born: place > 5, role, term: 3, voters: members, learners: [] });
  };
  const response = app.request('/v1/status', {}, fake.env);
  await vi.advanceTimersByTimeAsync(6_000);
  expect(await (await response).json()).toMatchObject({ leader: 7 });
});
