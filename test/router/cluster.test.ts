/** The router's part in etcd's Cluster API: client URLs, timeouts and the locations of slots. */

import { create, toBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test } from 'vitest';
import { MemberListResponseSchema } from '../../src/common/gen/cluster_pb.js';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import { memberStub } from '../../src/group/post.ts';
import { createRouter } from '../support/router.ts';
import { routing } from '../support/routing.ts';
import { failure, fakeMembers, isolateWithLeader, respondWith } from './support/members.ts';

const app = createRouter();

beforeEach(() => isolateWithLeader(1));

const listed = toBinary(
  MemberListResponseSchema,
  create(MemberListResponseSchema, {
    header: { clusterId: 1n, memberId: 2n, raftTerm: 3n },
    members: [
      { ID: 2n, name: 'place-1', peerURLs: ['http://place-1:2380'] },
      { ID: 3n, peerURLs: ['http://10.0.0.1:2380'], isLearner: true },
    ],
  }),
);

async function list(url: string, headers: Record<string, string> = {}, body = '{}', router = app) {
  const fake = fakeMembers(() => respondWith(listed));
  const response = await router.request(url, { method: 'POST', body, headers }, fake.env);
  const { members } = (await response.json()) as { members: { clientURLs?: string[] }[] };
  return { fake, urls: members.map(({ clientURLs = [] }) => clientURLs) };
}

const path = '/v3/cluster/member/list';

describe('the client URLs of members', () => {
  test.each<[string, Record<string, string>, string]>([
    [`http://kv.example:2379${path}`, {}, 'http://kv.example:2379'],
    [`https://kv.example${path}?x=1`, {}, 'https://kv.example'],
    [`https://kv.example/t/acme${path}`, {}, 'https://kv.example/t/acme'],
    [`http://kv.example/t/default${path}`, {}, 'http://kv.example/t/default'],
    [`http://kv.example${path}`, { 'x-forwarded-proto': 'https' }, 'https://kv.example'],
    [`http://kv.example${path}`, { 'x-forwarded-proto': 'https, http' }, 'https://kv.example'],
    [`http://kv.example${path}`, { 'x-forwarded-proto': 'javascript' }, 'http://kv.example'],
  ])('match the URL of the request: %s %j', async (url, headers, expected) => {
    // A member that has not started has no URL, so that no client dials it.
    expect((await list(url, headers)).urls).toEqual([[expected], []]);
  });

  test.each(['/kv', '/kv/t/default'])("include the service's base path: %s", async (base) => {
    const { urls } = await list(`http://own.example${base}${path}`, {}, '{}', createRouter('/kv'));
    expect(urls).toEqual([[`http://own.example${base}`], []]);
  });
});

describe('the Cluster API', () => {
  test('lists members serializably unless the request is linearizable', async () => {
    const serializable = async (body: string) =>
      (await list(`http://kv${path}`, {}, body)).fake.sent[0]?.request.serializable;
    expect(await serializable('')).toBe(true);
    expect(await serializable('{"linearizable":true}')).toBe(false);
  });

  test('allows 30 seconds for a change unless the client sets a timeout', async () => {
    const timeoutOf = async (headers: Record<string, string>) => {
      const fake = fakeMembers(() => failure('MemberNotFound'));
      const init = { method: 'POST', body: '{"ID":"7"}', headers };
      const response = await app.request('/v3/cluster/member/remove', init, fake.env);
      expect(response.status).toBe(404);
      expect(fake.sent[0]?.request.mayPropose).toBe(true);
      return fake.sent[0]?.request.timeoutMs ?? 0;
    };
    expect(await timeoutOf({})).toBeGreaterThan(25_000);
    expect(await timeoutOf({ 'grpc-timeout': '2S' })).toBeLessThan(2_000);
  });

  test("returns etcd's status for an attempt to remove the last voter", async () => {
    const fake = fakeMembers(() => failure('MemberNotEnoughStarted'));
    const init = { method: 'POST', body: '{"ID":"7"}' };
    const response = await app.request('/v3/cluster/member/remove', init, fake.env);
    expect(response.status).toBe(500);
    expect(await response.json()).toMatchObject({ code: 2 });
  });
});

test('a slot is created in the location that LOCATION_HINTS specifies', () => {
  const options: unknown[] = [];
  const RAFT_NODE = {
    idFromName: (name: string) => name,
    get: (_: string, option: unknown) => options.push(option),
  } as unknown as DurableObjectNamespace;
  for (const slot of [1, 2])
    memberStub({ RAFT_NODE, routing, LOCATION_HINTS: '2=enam' }, defaultTenant, slot);
  expect(options).toEqual([
    { retry: { maxRetries: 0 }, locationHint: 'wnam' },
    { retry: { maxRetries: 0 }, locationHint: 'enam' },
  ]);
});

test('without LOCATION_HINTS, slots are created near the first request', async () => {
  const hints = new Map<string, unknown>();
  const hintHeaders: (string | null)[] = [];
  const RAFT_NODE = {
    idFromName: (name: string) => name,
    get: (name: string, { locationHint }: { locationHint?: string }) => ({
      fetch: async (_: string, init: RequestInit) => {
        hints.set(name, locationHint);
        hintHeaders.push(new Headers(init.headers).get('quorate-location-hints'));
        return new Response(null, { status: 500 });
      },
    }),
  } as unknown as DurableObjectNamespace;
  const request = new Request('http://a/v1/kv/a?timeout=100ms');
  Object.defineProperty(request, 'cf', { value: { continent: 'EU', longitude: '2.35' } });
  await createRouter().fetch(request, { RAFT_NODE, routing, OPEN_DEFAULT: 'true' });
  expect(hints.get('default/1')).toBe('weur');
  expect(hintHeaders[0]).toBe('1=weur,2=eeur,3=enam,4=weur,5=eeur');
});
