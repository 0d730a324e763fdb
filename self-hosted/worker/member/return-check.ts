/**
 * A node keeps this state for the check that each of its members runs once after the node's start
 * (node-do/slot/given-up.ts). An object cannot remember this, because it restarts whenever it was idle.
 */

import { memberName, type TenantId } from '../../../src/common/protocol/member.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import type { ReturnCheck } from '../../../src/node-do/platform.ts';
import { nodeList, nodeOf } from '../../common/node-list.ts';
import { isSilent, type NodesEnv, recordSilence } from '../../common/nodes.ts';

const checkedSlots = perIsolate(() => new Set<string>());

export function returnCheckOf(env: NodesEnv, tenant: TenantId, ownSlot: number): ReturnCheck {
  const name = memberName(tenant, ownSlot);
  const nodeAt = (slot: number) => nodeOf(env, tenant, slot) ?? configOf(env).node;
  return {
    isDue: () => nodeList(env) !== null && !checkedSlots().has(name),
    complete() {
      if (nodeList(env) !== null) checkedSlots().add(name);
    },
    isSilent: (slot) => isSilent(nodeAt(slot)),
    recordQuery(slot, hasResponded) {
      if (nodeAt(slot) !== configOf(env).node) recordSilence(nodeAt(slot), !hasResponded);
    },
  };
}
