/** Restores the tombstones of purged tenants after the nodes have changed (consensus-rules.md 22). */

import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import type { TenantId } from '../../../src/common/protocol/member.ts';
import type { ControlContext } from '../../../src/control/registry.ts';
import type { TenantRecord } from '../../../src/control/rows/record.ts';
import { standingOf, writeTombstones } from '../../../src/control/tenants/standing.ts';
import { queryTransitively } from '../../../src/group/status.ts';
import { furtherSlots, isOnRemovedNode, onePerNode } from '../../common/node-list.ts';

/** Replaces the tombstones that have left with their nodes. Throws Unfinished and RegistryError. */
export async function renewTombstones(context: ControlContext, id: TenantId): Promise<void> {
  if ((await standingOf(context, id)) === 'forgotten') await writeTombstones(context, id);
}

/**
 * Routers look up a name's holder only after they have found a tombstone of its purged first tenant. A rebuild
 * leaves the founding slots on too few nodes for that. Throws like `renewTombstones`.
 */
export async function spreadTombstones(context: ControlContext, { tenant }: TenantRecord) {
  const { env } = context;
  const id = tenant.name as TenantId;
  if (id === tenant.id || onePerNode(env, id, foundingSlots).length >= 3) return;
  if ((await standingOf(context, id)) !== 'forgotten') return;
  const slots = await queryTransitively(env, id, [...foundingSlots, ...furtherSlots(env)], {});
  // A missing record is no reason to erase a copy.
  if (slots.every((slot) => ('born' in slot ? !slot.born : isOnRemovedNode(env, id, slot.place))))
    await writeTombstones(context, id, furtherSlots(env));
}
