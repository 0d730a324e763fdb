/** A request at a node that may be cut off from the others. */

import { beforeEach, expect, test, vi } from 'vitest';
import { pingStatus } from '../../self-hosted/common/nodes.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { fakeMembers, success, useColdIsolate } from '../router/support/members.ts';
import { cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const nodes = ['a', 'b', 'c'].map((name, at) => ({ number: at + 1, name, url: `http://${name}` }));
const ring = nodes.map(({ number }) => ({ node: number, since: 1 }));

useColdIsolate();
beforeEach(() => {
  cacheLeaderHint('default', { place: 1, term: 1n, places: [1, 2, 3], suspect: true });
});

/**
 * Sends a write at node 1, which hosts slot 1. `voters` is the configuration that this member
 * knows.
 */
async function write(
  voters: readonly number[],
  isReachable: (node: number) => boolean,
  path = '/v1/kv/a',
) {
  const service = (node: number) => ({
    fetch: async () => {
      if (!isReachable(node)) throw new Error('connection refused');
      return new Response(null, { status: pingStatus });
    },
  });
  const list = { version: 1, next: 4, ring, nodes };
  const own = { NODES: JSON.stringify(list), NODE: '1', NODE_2: service(2), NODE_3: service(3) };
  const fake = fakeMembers(success, own as Partial<RouterEnv>);
  fake.onOtherRequest = () => Response.json({ place: 1, born: true, voters, learners: [] });
  const init = { method: 'PUT', body: '1' };
  const response = Promise.resolve(app.request(path, init, fake.env));
  await vi.advanceTimersByTimeAsync(3_000);
  return { status: (await response).status, body: await (await response).text(), sent: fake.sent };
}

test('a write is sent to no member while all other nodes are unreachable', async () => {
  const { status, body, sent } = await write([1, 2, 3], () => false);
  expect([status, JSON.parse(body)]).toMatchObject([503, { outcome: 'not-applied' }]);
  expect(body).toContain('all other nodes are unreachable; nothing was proposed');
  expect(sent).toEqual([]);
});

test('a write is served if the members on this node are a majority', async () => {
  expect((await write([1], () => false)).status).toBe(201);
});

test('a write is served if another node responds', async () => {
  expect((await write([1, 2, 3], (node) => node === 3)).status).toBe(201);
});

test('a write is served if another node recovers during the probe', async () => {
  const probed: number[] = [];
  expect((await write([1, 2, 3], (node) => probed.push(node) > 4)).status).toBe(201);
});

test('other tenants’ writes are refused just as fast once the node is known to be cut off', async () => {
  cacheLeaderHint('known', { place: 1, term: 1n, places: [1, 2, 3] });
  await write([1, 2, 3], () => false);
  for (const tenant of ['known', 'new']) {
    const { status, sent } = await write([1, 2, 3], () => false, `/t/${tenant}/v1/kv/a`);
    expect([status, sent]).toEqual([503, []]);
  }
  expect((await write([1, 2, 3], () => true, '/t/new/v1/kv/a')).status).toBe(201);
});
