// @module-tag long
/** The readiness check that covers all tenants of a node. */
import { expect, it, vi } from 'vitest';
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
