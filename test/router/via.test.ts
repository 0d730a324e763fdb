/** Follower reads on /v1 and /v3, and the header that names the member that served them. */

import { beforeEach, describe, expect, test } from 'vitest';
import { Redirect_Reason } from '../../src/common/gen/member_pb.js';
import { beginIsolate, cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import {
  calledSlots,
  type FakeMembers,
  fakeMembers,
  redirect,
  reply,
  success,
} from './support/members.ts';

const app = createRouter();

beforeEach(() => {
  beginIsolate();
  cacheLeaderHint('default', { place: 2, term: 3n, places: [1, 2, 3] });
});

/** Member 2 leads. */
function healthyMembers(): FakeMembers {
  return fakeMembers((sent) => {
    const role = sent.slot === 2 ? 'leader' : 'follower';
    const { outcome } = success(sent);
    return reply({ outcome, servedBy: { place: sent.slot, role, term: 3n } });
  });
}

async function post(path: string, body: string, via: string | null, fake = healthyMembers()) {
  const headers: HeadersInit = via === null ? {} : { 'kv-via': via };
  const response = await app.request(path, { method: 'POST', body, headers }, fake.env);
  return { answer: response, fake, servedBy: response.headers.get('kv-served-by') };
}

const range = '{"key":"YQ=="}';
const readTxn = '{"success":[{"request_range":{"key":"YQ=="}}]}';
const put = '{"key":"YQ==","value":"Yg=="}';

describe('KV-Via on /v3', () => {
  test('sends a range and a read-only transaction to followers', async () => {
    const fake = healthyMembers();
    for (let n = 0; n < 6; n += 1) await post('/v3/kv/range', range, 'follower', fake);
    expect(new Set(calledSlots(fake))).toEqual(new Set([1, 3]));
    expect(fake.sent.every(({ request }) => request.readHere)).toBe(true);
    expect((await post('/v3/kv/range', range, 'follower')).servedBy).toMatch(/^follower;place=/);
    expect((await post('/v3/kv/txn', readTxn, 'follower')).servedBy).toMatch(/^follower;place=/);
  });

  test.each([
    ['/v3/kv/put', put],
    ['/v3/kv/txn', `{"success":[{"request_put":${put}}]}`],
    ['/v3/lease/timetolive', '{"ID":"7"}'],
  ])('still sends %s to the leader', async (path, body) => {
    const { fake, servedBy } = await post(path, body, 'follower');
    expect([calledSlots(fake), servedBy]).toEqual([[2], 'leader;place=2']);
    expect(fake.sent[0]?.request.readHere).toBe(false);
  });

  test('is optional: by default the leader serves, and KV-Served-By is omitted', async () => {
    const { fake, servedBy } = await post('/v3/kv/range', range, null);
    expect([calledSlots(fake), servedBy]).toEqual([[2], null]);
  });

  test('calls only the specified member', async () => {
    for (const slot of [1, 2, 3]) {
      const { fake, servedBy } = await post('/v3/maintenance/status', '{}', `place=${slot}`);
      expect([calledSlots(fake), servedBy?.split('=')[1]]).toEqual([[slot], String(slot)]);
    }
    const uninitialized = fakeMembers(() => redirect(Redirect_Reason.NOT_BORN));
    const { answer: response } = await post(
      '/v3/maintenance/status',
      '{}',
      'place=9',
      uninitialized,
    );
    expect([response.status, calledSlots(uninitialized)]).toEqual([503, [9]]);
  });

  test('rejects an invalid value', async () => {
    const { answer: response, fake } = await post('/v3/kv/range', range, 'place=0');
    expect([response.status, await response.json(), calledSlots(fake)]).toMatchObject([
      400,
      {
        code: 3,
        message: 'KV-Via must be one of leader, nearest, follower, or a member ID such as place=1',
      },
      [],
    ]);
  });
});

describe('via=follower on /v1', () => {
  test('avoids the known leader', async () => {
    const fake = healthyMembers();
    for (let n = 0; n < 6; n += 1) await app.request('/v1/kv/a?via=follower', {}, fake.env);
    expect(new Set(calledSlots(fake))).toEqual(new Set([1, 3]));
  });

  test('uses the leader if there is no other member', async () => {
    cacheLeaderHint('default', { place: 2, term: 3n, places: [2] });
    const fake = healthyMembers();
    await app.request('/v1/kv/a?via=follower', {}, fake.env);
    expect(calledSlots(fake)).toEqual([2]);
  });
});
