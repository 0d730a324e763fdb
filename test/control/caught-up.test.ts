// @module-tag long
/** The readiness check that covers all tenants of a node. */
import { expect, it, vi } from 'vitest';
import { beginIsolate } from '../support/isolate.ts';
import { key, listOf, Nodes, path } from './cluster.ts';

const NOTES = { fetch: async () => Response.json([{ name: 'acme' }, { name: 'lost' }]) };

const headers = { authorization: 'Bearer secret' };

it('a node is not ready while a member catches up, and then stops querying its tenants', async () => {
  const nodes = new Nodes(listOf(3), { NOTES });
  for (const tenant of [path, '/admin/tenants/lost'])
    expect((await nodes.call('PUT', tenant))?.status).toBe(201);
  nodes.setDown(1);
  await nodes.call('GET', `${key}?timeout=30s`);
  for (let n = 0; n < 8; n += 1)
    expect((await nodes.call('PUT', key + n, 'x'.repeat(1_000_000)))?.status).toBe(201);
  // A probe that comes while the node is cut off cannot tell whether its members are behind.
  nodes.setDown(2, 3);
  await nodes.world.settle(nodes.fetch('/readyz/caught_up', { headers }));
  nodes.setDown();
  const acme = nodes.group('acme');
  const isHere = (id: string, slot: number) => slot > 0 && nodes.nodeOf(id, slot) === 1;
  acme.refuse = ({ from, to }) => from > 0 && (isHere('acme', from) || isHere('acme', to));
  nodes.group('lost').refuse = ({ to }) => !isHere('lost', to);
  const statusOf = async (target: string) =>
    (await nodes.world.settle(nodes.fetch(target, { headers })))?.status;
  expect(await statusOf('/readyz')).toBe(200);
  expect(await statusOf('/readyz?include=caught_up')).toBe(503);
  acme.refuse = () => false;
  await nodes.call('PUT', key, 'new');
  await nodes.world.pass(60_000);
  expect(await statusOf('/readyz/caught_up')).toBe(200);
  const calls = vi.spyOn(acme, 'carry');
  expect(await statusOf('/readyz/caught_up')).toBe(200);
  expect(calls).not.toHaveBeenCalled();
});

/** Node 1 has just returned, and `acme` was created without it. Its new member gets no messages until `release`. */
async function returnedNode() {
  const nodes = await new Nodes(listOf(3)).start();
  nodes.setDown(1);
  const id = await nodes.create({ size: 3 });
  const group = nodes.group(id);
  const usual = group.refuse;
  const isHere = (slot: number) => slot > 0 && nodes.nodeOf(id, slot) === 1;
  group.refuse = (call) => usual(call) || (call.from > 0 && isHere(call.to));
  nodes.setDown();
  beginIsolate();
  const release = () => Object.assign(group, { refuse: usual });
  return { nodes, id, release };
}

const isReady = async (nodes: Nodes) =>
  (await nodes.world.settle(nodes.fetch('/readyz/caught_up', { headers })))?.status === 200;

it('a node is not ready until it votes in a tenant that was created without it', async () => {
  const { nodes, id, release } = await returnedNode();
  expect(await isReady(nodes)).toBe(false);
  release();
  for (let ms = 0; !(await isReady(nodes)); ms += 100) {
    expect(ms).toBeLessThan(120_000);
    await nodes.world.pass(100);
  }
  nodes.expectMembersOn(id, [1, 2, 3]);
});

it('the wait for a voter pauses while another node is down, and ends after five minutes', async () => {
  const { nodes } = await returnedNode();
  nodes.setDown(3);
  expect(await isReady(nodes)).toBe(true);
  nodes.setDown();
  expect(await isReady(nodes)).toBe(false);
  await nodes.world.pass(280_000);
  expect(await isReady(nodes)).toBe(false);
  await nodes.world.pass(20_000);
  expect(await isReady(nodes)).toBe(true);
});

it('a failed listing does not count as passed', async () => {
  const nodes = await new Nodes(listOf(3)).start();
  const listing = vi.spyOn(Response, 'json').mockReturnValue(new Response(null, { status: 500 }));
  expect(await isReady(nodes)).toBe(false);
  listing.mockRestore();
  expect(await isReady(nodes)).toBe(true);
});

it('a node waits neither at a first start nor for tenants that need no voter on it', async () => {
  const nodes = new Nodes(listOf(3));
  expect(await isReady(nodes)).toBe(true);
  await nodes.start();
  await nodes.call('PUT', path, { size: 3 });
  const voters = [1, 2, 3].filter((slot) => nodes.nodeOf('acme', slot) !== 1);
  expect((await nodes.call('PUT', '/t/acme/v1/members', { voters }))?.status).toBe(200);
  await nodes.world.pass(60_000);
  beginIsolate();
  expect(await isReady(nodes)).toBe(true);
});
