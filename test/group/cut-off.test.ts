/** A request at a node that may be cut off from the others. */
import { beforeEach, expect, test, vi } from 'vitest';
import { welcome } from '../../src/api/nodes.ts';
import { createRouter } from '../../src/router/app.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { beginsCold, fakeMembers, success } from '../router/support/members.ts';
import { remember } from '../support/isolate.ts';

const app = createRouter();
const nodes = ['a', 'b', 'c'].map((name, at) => ({ number: at + 1, name, url: `http://${name}` }));
const ring = nodes.map(({ number }) => ({ node: number, since: 1 }));

beginsCold();
beforeEach(() => {
  remember('default', { place: 1, term: 1n, places: [1, 2, 3], suspect: true });
});

/** A write at node 1, where place 1 lives. `voters`: as the member there knows them. */
async function write(
  voters: readonly number[],
  answers: (node: number) => boolean,
  path = '/v1/kv/a',
) {
  const service = (node: number) => ({
    fetch: async () => {
      if (!answers(node)) throw new Error('connection refused');
      return new Response(null, { status: welcome });
    },
  });
  const list = { version: 1, next: 4, ring, nodes };
  const own = { NODES: JSON.stringify(list), NODE: '1', NODE_2: service(2), NODE_3: service(3) };
  const fake = fakeMembers(success, own as Partial<RouterEnv>);
  fake.other = () => Response.json({ place: 1, born: true, voters, learners: [] });
  const init = { method: 'PUT', body: '1' };
  const answer = Promise.resolve(app.request(path, init, fake.env));
  await vi.advanceTimersByTimeAsync(3_000);
  return { status: (await answer).status, body: await (await answer).text(), sent: fake.sent };
}

test('is sent to no member while no other node answers', async () => {
  const { status, body, sent } = await write([1, 2, 3], () => false);
  expect([status, JSON.parse(body)]).toMatchObject([503, { outcome: 'not-applied' }]);
  expect(body).toContain('all other nodes are unreachable; nothing was proposed');
  expect(sent).toEqual([]);
});

test('is served if the members at this node are a majority', async () => {
  expect((await write([1], () => false)).status).toBe(201);
});

test('is served if another node answers', async () => {
  expect((await write([1, 2, 3], (node) => node === 3)).status).toBe(201);
});

test('is served if another node is back a moment later', async () => {
  const greeted: number[] = [];
  expect((await write([1, 2, 3], (node) => greeted.push(node) > 4)).status).toBe(201);
});

test('is refused as soon in each other tenant, whose leader was there a moment ago', async () => {
  remember('known', { place: 1, term: 1n, places: [1, 2, 3] });
  await write([1, 2, 3], () => false);
  for (const tenant of ['known', 'new']) {
    const { status, sent } = await write([1, 2, 3], () => false, `/t/${tenant}/v1/kv/a`);
    expect([status, sent]).toEqual([503, []]);
  }
  expect((await write([1, 2, 3], () => true, '/t/new/v1/kv/a')).status).toBe(201);
});
