/** A leader that only this router cannot reach, while a relay takes longer than a second once. */

import { expect, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import {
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
useColdIsolate();

test.each(['put', 'range'])(
  'no write goes directly to the unreachable leader after a slow relayed %s',
  async (first) => {
    const members = { term: 3n, places: [1, 2, 3] };
    // This is the hint that the first failed request leaves.
    cacheLeaderHint('default', { ...members, place: 2, suspect: true, failed: [1] });
    let isSlow = true;
    const fake = fakeMembers(async (sent) => {
      const { slot: place, request } = sent;
      if (place === 1) return lost();
      if (request.op.case === 'command' && !request.mayPropose)
        return redirect(Reason.NOT_LEADER, 1, { ...members, confirmed: true });
      if (request.suspectTerm === undefined) return redirect(Reason.NOT_LEADER, 1, members);
      if (isSlow && request.op.case !== 'ping') await new Promise((r) => setTimeout(r, 1_300));
      return reply({
        outcome: success(sent).outcome,
        servedBy: { place: 1, role: 'leader', term: 3n },
      });
    });
    const post = async (path: string) => {
      const init = {
        method: 'POST',
        body: `{"key":"YQ=="${path === 'put' ? ',"value":"MQ=="' : ''}}`,
      };
      return (await app.request(`/v3/kv/${path}`, init, fake.env)).status;
    };
    const slow = post(first);
    await vi.advanceTimersByTimeAsync(1_100);
    isSlow = false;
    const next = post('put');
    await vi.advanceTimersByTimeAsync(6_000);
    expect([await slow, await next]).toEqual([200, 200]);
    expect(
      fake.sent.filter(({ slot: place, request }) => place === 1 && request.mayPropose),
    ).toEqual([]);
  },
);
