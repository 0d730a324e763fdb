// @module-tag long
/**
 * Reads that wait for a turn must leave a node's admission gate free for the commits. This file runs alone, because
 * the nodes need enough CPU time to serve every waiting buyer's read every three seconds.
 */
import { expect, it } from 'vitest';
import { connect } from '../../../client/index.ts';
import { withNodes } from '../../support/nodes.ts';

it('300 buyers over HTTP buy all 100 tickets from three nodes, and none fails', async () => {
  await withNodes(async (servers) => {
    const urls = servers.map(({ url }) => url);
    await connect(urls).put('sold', 0);
    let runs = 0;
    const buy = (buyer: number) =>
      connect(urls[buyer % urls.length] as string, { timeout: '2m' }).transaction(async (tx) => {
        runs += 1;
        const ticket = Number((await tx.get('sold'))?.text()) + 1;
        if (ticket > 100) return null;
        tx.put('sold', ticket);
        tx.put(`orders/${buyer}`, ticket);
        return ticket;
      });
    const tickets = await Promise.all(Array.from({ length: 300 }, (_, buyer) => buy(buyer)));
    expect(new Set(tickets.filter(Boolean)).size).toBe(100);
    expect(tickets.filter(Boolean)).toHaveLength(100);
    // Without turns, each buyer needs about twenty runs.
    expect(runs / 300).toBeLessThan(6);
  });
}, 180_000);
