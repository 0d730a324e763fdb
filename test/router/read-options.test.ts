/** Read options: how they are parsed, passed to the member, and reported in the response. */

import { create, toBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { Redirect_Reason, type Server } from '../../src/common/gen/member_pb.js';
import { RangeResponseSchema } from '../../src/common/gen/rpc_pb.js';
import { beginIsolate, cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import {
  calledSlots,
  failure,
  fakeMembers,
  lost,
  redirect,
  reply,
  type Script,
  type SentRequest,
} from './support/members.ts';

const app = createRouter();

beforeEach(() => {
  beginIsolate();
  vi.useRealTimers();
});

const found = toBinary(
  RangeResponseSchema,
  create(RangeResponseSchema, {
    header: { revision: 7n },
    kvs: [{ key: new Uint8Array([97]), value: new Uint8Array([120]), modRevision: 5n }],
    count: 1n,
  }),
);

const served = (slot: number, more: Partial<Omit<Server, '$typeName' | '$unknown'>> = {}) =>
  reply({
    outcome: { case: 'response', value: found },
    servedBy: { place: slot, role: slot === 1 ? 'leader' : 'follower', term: 3n, ...more },
  });

const anyMember: Script = ({ slot }) => served(slot);

async function get(path: string, script: Script = anyMember, headers: Record<string, string> = {}) {
  const fake = fakeMembers(script);
  const response = await app.request(path, { headers }, fake.env);
  const text = await response.text();
  const json = text.startsWith('{') ? (JSON.parse(text) as Record<string, unknown>) : {};
  return { status: response.status, headers: response.headers, json, sent: fake.sent, fake };
}

const only = (sent: readonly SentRequest[]) => {
  expect(sent).toHaveLength(1);
  return (sent[0] as SentRequest).request;
};

describe('read options', () => {
  test.each([
    '/v1/kv/a?',
    '/v1/kv?prefix=&',
    '/v1/kv?prefix=&count_only=1&',
    '/v1/kv?prefix=&delimiter=/&',
  ])('%s: all of them reach the member', async (path) => {
    const query = 'consistency=serializable&max_staleness=2s&min_revision=6';
    const { status, sent } = await get(path + query);
    expect(status).toBe(200);
    const request = sent[0]?.request;
    expect(request).toMatchObject({ serializable: true, readHere: false, maxStalenessMs: 2_000 });
    expect(request?.minRevision).toBe(6n);
  });

  test('default to a linearizable read at the leader', async () => {
    const request = only((await get('/v1/kv/a')).sent);
    expect(request).toMatchObject({ serializable: false, readHere: false, minRevision: 0n });
    expect(request.maxStalenessMs).toBeUndefined();
  });

  test('may be headers, which must not contradict the query', async () => {
    const headers = { 'kv-consistency': 'serializable', 'kv-min-revision': '6' };
    const { sent } = await get(
      '/v1/kv/a?consistency=serializable&min_revision=6',
      anyMember,
      headers,
    );
    expect(only(sent)).toMatchObject({ serializable: true, minRevision: 6n });
    for (const query of ['consistency=linearizable', 'min_revision=5']) {
      const bad = await get(`/v1/kv/a?${query}`, anyMember, headers);
      expect([bad.status, bad.json.code, bad.sent.length]).toEqual([400, 'bad-request', 0]);
    }
  });

  test.each([
    'max_staleness=2s',
    'consistency=serializable&max_staleness=0s',
    'consistency=serializable&max_staleness=-1s',
    'consistency=serializable&max_staleness=25h',
    'consistency=serializable&max_staleness=1441m',
    'consistency=serializable&max_staleness=',
    'consistency=eventual',
    'consistency=',
    'via=farthest',
    'via=',
    'via=nearest&via=nearest',
    'min_revision=0',
    'min_revision=-1',
    'min_revision=1e3',
    'min_revision=9007199254740992',
    'min_revision=',
  ])('?%s is a bad request', async (query) => {
    for (const path of ['/v1/kv/a?', '/v1/kv?prefix=&']) {
      const bad = await get(path + query);
      expect([bad.status, bad.json.code, bad.sent.length]).toEqual([400, 'bad-request', 0]);
    }
  });

  test.each([
    ['kv-min-revision', 'x'],
    ['kv-min-revision', '"42"'],
    ['kv-min-revision', '0'],
    ['kv-consistency', 'strong'],
  ])('%s: %s is a bad request', async (name, value) => {
    const bad = await get('/v1/kv/a', anyMember, { [name]: value });
    expect([bad.status, bad.json.code, bad.sent.length]).toEqual([400, 'bad-request', 0]);
  });

  test('are rejected on a write', async () => {
    const fake = fakeMembers(anyMember);
    for (const query of ['via=nearest', 'min_revision=1', 'max_staleness=1s']) {
      const response = await app.request(`/v1/kv/a?${query}`, { method: 'PUT' }, fake.env);
      expect(response.status).toBe(400);
    }
    expect(fake.sent).toEqual([]);
  });

  test("a later page of a list waits for the first page's revision", async () => {
    const page = create(RangeResponseSchema, {
      header: { revision: 7n },
      more: true,
      count: 2n,
      kvs: [{ key: new Uint8Array([97]), modRevision: 5n }],
    });
    const script: Script = ({ slot }) => {
      const value = toBinary(RangeResponseSchema, page);
      return reply({
        outcome: { case: 'response', value },
        servedBy: { place: slot, role: 'leader', term: 3n },
      });
    };
    const first = await get('/v1/kv?prefix=&limit=1', script);
    const query = `prefix=&limit=1&consistency=serializable&cursor=${first.json.next_cursor}`;
    const next = await get(`/v1/kv?${query}`, script);
    expect(only(next.sent).minRevision).toBe(7n);
  });
});

describe("a read's response", () => {
  test('reports the staleness of a serializable read, if the member knows it', async () => {
    const known: Script = ({ slot }) => served(slot, { stalenessMs: 40n });
    const serializable = '/v1/kv/a?consistency=serializable';
    expect((await get(serializable, known)).headers.get('kv-staleness-ms')).toBe('40');
    expect((await get(serializable)).headers.has('kv-staleness-ms')).toBe(false);
  });

  test('has only the measured durations in Server-Timing', async () => {
    const quorum: Script = ({ slot }) => served(slot, { quorumMs: 12.345 });
    const timed = await get('/v1/kv/a', quorum);
    expect(timed.headers.get('server-timing')).toMatch(
      /^edge;dur=\d+, leader;dur=\d+, quorum;dur=12.35$/,
    );
    const own = await get('/v1/kv/a?via=nearest&consistency=serializable', ({ slot }) =>
      served(slot, { role: 'follower' }),
    );
    expect(own.headers.get('server-timing')).toMatch(/^edge;dur=\d+, member;dur=\d+$/);
  });

  test.each([
    ['TooStale', 503, 'too-stale'],
    ['FutureRev', 400, 'future-revision'],
  ] as const)("maps the member's %s to %i %s", async (error, status, code) => {
    const query = 'consistency=serializable&max_staleness=1s&min_revision=9';
    const refused = await get(`/v1/kv/a?${query}`, () => failure(error));
    expect([refused.status, refused.json.code]).toEqual([status, code]);
    expect(refused.headers.get('kv-consistency')).toBe('serializable');
  });

  test('includes the compact revision if the revision is compacted', async () => {
    const script: Script = () =>
      reply({
        outcome: { case: 'failure', value: { error: 'Compacted', compactRevision: 6n } },
      });
    const gone = await get('/v1/kv/a?revision=3', script);
    expect([gone.status, gone.json]).toMatchObject([410, { compact_revision: 6 }]);
  });
});

describe('via=nearest', () => {
  test('measures each member once if the router has no region, then uses the fastest', async () => {
    vi.useFakeTimers();
    const fake = fakeMembers(({ slot }) => {
      vi.setSystemTime(Date.now() + (slot === 2 ? 5 : 80));
      return served(slot, { places: [1, 2, 3] });
    });
    const read = () => app.request('/v1/kv/a?via=nearest', {}, fake.env);
    for (let n = 0; n < 5; n += 1) expect((await read()).status).toBe(200);
    expect(calledSlots(fake)).toEqual([1, 2, 3, 2, 2]);
    expect(fake.sent.every(({ request }) => request.readHere && !request.serializable)).toBe(true);
    // However rare the reads are, only one in 200 measures each of the others again.
    for (let n = 0; n < 200; n += 1) {
      vi.setSystemTime(Date.now() + 60_001);
      await read();
    }
    const others = calledSlots(fake).filter((slot) => slot !== 2);
    expect(others).toEqual([1, 3, 1, 3]);
  });

  test('learns the members, including learners, from any reply', async () => {
    const fake = fakeMembers(({ slot }) =>
      served(slot, { places: [3, 4], role: slot === 4 ? 'learner' : 'follower' }),
    );
    const read = () => app.request('/v1/kv/a?via=nearest', {}, fake.env);
    const servedBy: (string | null)[] = [];
    for (let n = 0; n < 3; n += 1) servedBy.push((await read()).headers.get('kv-served-by'));
    expect(servedBy).toEqual(['follower;place=1', 'follower;place=3', 'learner;place=4']);
  });

  test.each<[string, Script]>([
    ['is unreachable', () => lost()],
    ['knows no leader', () => redirect(Redirect_Reason.NO_LEADER)],
    ['belongs to no group', () => redirect(Redirect_Reason.NOT_BORN)],
    ['runs an older version', () => failure('NotCapable')],
    ['is too stale', () => failure('TooStale')],
  ])(
    'falls back to the leader when the nearest member %s, and avoids that member for a while',
    async (_, script) => {
      cacheLeaderHint('default', { place: 2, term: 3n, places: [1, 2, 3] });
      const fake = fakeMembers((sent) => (sent.slot === 1 ? script(sent) : served(sent.slot)));
      const read = () => app.request('/v1/kv/a?via=nearest', {}, fake.env);
      expect((await read()).status).toBe(200);
      expect(calledSlots(fake)).toEqual([1, 2]);
      expect(fake.sent.map(({ request }) => request.readHere)).toEqual([true, false]);
      await read();
      expect(calledSlots(fake).slice(2)).not.toContain(1);
    },
  );

  test('avoids no member because one request has used up its subrequests', async () => {
    vi.useFakeTimers({ toFake: ['Date'] });
    onTestFinished(() => void vi.useRealTimers());
    const fake = fakeMembers(({ slot }) => served(slot));
    const read = () => app.request('/v1/kv/a?via=nearest', {}, fake.env);
    const { script } = fake;
    for (let n = 0; n < 4; n += 1) await read();
    const nearest = calledSlots(fake).at(-1);
    fake.script = () => {
      throw new Error('Too many API requests by single Worker invocation.');
    };
    expect((await read()).status).toBe(503);
    fake.script = script;
    await read();
    expect(calledSlots(fake).at(-1)).toBe(nearest);
  });

  test('does not change the cached leader', async () => {
    cacheLeaderHint('default', { place: 3, term: 3n, places: [1, 2, 3] });
    const { fake } = await get('/v1/kv/a?via=nearest');
    await app.request('/v1/kv/a', {}, fake.env);
    expect(calledSlots(fake)).toEqual([1, 3]);
  });

  test('does not retry an error that every member would return', async () => {
    const gone = await get('/v1/kv/a?via=nearest&revision=3', () => failure('Compacted'));
    expect([gone.status, calledSlots(gone.fake)]).toEqual([410, [1]]);
  });

  test('abandons an unresponsive member early enough to call the leader', async () => {
    vi.useFakeTimers();
    cacheLeaderHint('default', { place: 2, term: 3n, places: [1, 2, 3] });
    const fake = fakeMembers((sent) =>
      sent.slot === 1 ? new Promise(() => {}) : served(sent.slot),
    );
    const pending = app.request('/v1/kv/a?via=nearest&timeout=4s', {}, fake.env);
    await vi.advanceTimersByTimeAsync(2_100);
    expect((await pending).status).toBe(200);
    expect(calledSlots(fake)).toEqual([1, 2]);
  });
});
