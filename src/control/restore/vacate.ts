/**
 * Frees a tenant's id for a restore. Even a read creates a group, and a restore needs slots that
 * have never had one.
 *
 * No acknowledged write may be lost, although clients can write at any moment. So the group first
 * shrinks to slot 1 by an ordinary membership change. The other slots no longer count, and are
 * vacated. Slot 1 goes last, and only if its log has not grown since it was seen empty. After a
 * crash at any point, either the group is intact or nothing is left of it.
 */

import { type Occupant, RestoreReply_Outcome as Outcome } from '../../common/gen/backup_pb.js';
import { foundingSlots } from '../../common/protocol/limits.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { furtherSlots } from '../../group/env.ts';
import { sendStep } from '../../group/snapshot/write.ts';
import { hasDeletionTombstone, memberStatus } from '../../group/status.ts';
import { Unfinished } from '../jobs/job.ts';
import { shrinkToSlot } from '../members/group-move.ts';
import { walkSlots } from '../members/slots.ts';
import { requireLeader } from '../membership.ts';
import type { ControlContext } from '../registry.ts';

type Occupants = ReadonlyMap<number, Occupant>;

const [firstSlot] = foundingSlots;
/** A removed member may learn of its removal between two calls, which changes its incarnation. */
const attemptsMax = 4;

/**
 * Whether the id has a group that has been written to. The check creates no group. Throws
 * Unfinished or MemberUnreachableError.
 */
export async function hasData(context: ControlContext, id: TenantId): Promise<boolean> {
  return isUsed(await inspectAwake(context, id));
}

/** Like `hasData`, but also tells an ID that never had a group from one that is empty or purged. */
export async function contentOf(context: ControlContext, id: TenantId) {
  const occupants = await inspectAwake(context, id);
  if (isUsed(occupants)) return 'data';
  return [...occupants.values()].every(isVacant) ? 'vacant' : 'empty';
}

/**
 * Whether the transfer with this group id has created the tenant's group. Throws
 * MemberUnreachableError.
 */
export async function isFoundedBy({ env }: ControlContext, id: TenantId, group: string) {
  const { occupant } = await sendStep(env, id, '', { case: 'inspect', value: true });
  return occupant?.groupId === group;
}

/**
 * `beforeShrinking` receives the number of members. Throws Unfinished or MemberUnreachableError.
 */
export async function vacate(
  context: ControlContext,
  id: TenantId,
  beforeShrinking: (members: number) => Promise<void>,
): Promise<'vacant' | 'used'> {
  const { env } = context;
  // A purge can leave tombstones that no founding slot points to.
  const further = await Promise.all(
    furtherSlots(env, id).map((slot) => memberStatus(env, id, slot, {})),
  );
  const known = new Set(further.filter(hasDeletionTombstone).map(({ place }) => place));
  for (let attempt = 0; attempt < attemptsMax; attempt += 1) {
    const occupants = await inspectAwake(context, id, known);
    if (isUsed(occupants)) return 'used';
    const members = membersIn(occupants);
    if (members.length > 0 && !occupants.get(firstSlot)?.isAlone) {
      for (const slot of occupants.keys()) known.add(slot);
      await beforeShrinking(Math.max(...members.map(({ places: slots }) => slots.length)));
      await shrinkToSlot(context, id, firstSlot);
    } else if (await vacateAll(context, id, occupants)) return 'vacant';
  }
  throw new Unfinished(`the empty group of ${id} could not be removed yet`);
}

const isVacant = ({ groupId, hasTombstone }: Occupant) => !groupId && !hasTombstone;
const membersIn = (occupants: Occupants) =>
  [...occupants.values()].filter((occupant) => occupant.groupId);
const isUsed = (occupants: Occupants) => membersIn(occupants).some((occupant) => occupant.isUsed);

async function vacateAll({ env }: ControlContext, id: TenantId, occupants: Occupants) {
  const vacateAt = async ([slot, value]: readonly [number, Occupant]) => {
    if (isVacant(value)) return true;
    const { outcome } = await sendStep(env, id, '', { case: 'vacate', value }, { place: slot });
    return outcome === Outcome.DONE;
  };
  const others = [...occupants].filter(([slot]) => slot !== firstSlot);
  const areVacant = (await Promise.all(others.map(vacateAt))).every(Boolean);
  return areVacant && vacateAt([firstSlot, occupants.get(firstSlot) as Occupant]);
}

/** A member that has just restarted may not have applied its log yet, and would look empty. */
async function inspectAwake(
  context: ControlContext,
  id: TenantId,
  extraSlots: Iterable<number> = [],
) {
  const occupants = await inspect(context, id, extraSlots);
  const isSettled = isUsed(occupants) || occupants.get(firstSlot)?.isAlone;
  if (isSettled || membersIn(occupants).length === 0) return occupants;
  await requireLeader(context, id);
  return inspect(context, id, extraSlots);
}

/**
 * Inspects the founding slots, and all slots that they point to. The first call also creates each
 * object in its region. One member with data decides the matter, so an unreachable slot cannot hide it.
 */
async function inspect(context: ControlContext, id: TenantId, extraSlots: Iterable<number>) {
  const occupants = new Map<number, Occupant>();
  const foundData = Promise.withResolvers<void>();
  const inspectAt = async (slot: number) => {
    const step = { case: 'inspect', value: true } as const;
    const { occupant } = await sendStep(context.env, id, '', step, { place: slot });
    if (!occupant)
      throw new Unfinished(`member ${slot} of ${id} has not reported what its slot holds`);
    occupants.set(slot, occupant);
    if (isUsed(occupants)) foundData.resolve();
    return occupant.places;
  };
  const walk = walkSlots(context, id, extraSlots, (slots) => Promise.all(slots.map(inspectAt)));
  await Promise.race([walk, foundData.promise]);
  return occupants as Occupants;
}
