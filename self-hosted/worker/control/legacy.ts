/** Recognizes what releases before 0.13.0 have left in a cluster's list of nodes and in its rebalancing job. */

import type { NodeList } from '../../common/node-list.ts';

/** Whether version 0.3.0 or older has left a ring position without a node, and no node is about to take it. */
export function hasVacancy({ ring, nodes }: NodeList): boolean {
  return ring.some(({ node }) => node === 0) && nodes.every(({ name }) => name !== '');
}

/** A job of version 0.1.0 stores only the length of its last pause, which is no progress to resume. */
export const upgradeRebalanceState = (text: string): string => (/^\d+$/.test(text) ? '' : text);
