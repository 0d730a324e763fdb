/** A move whose state is in the tenant's record, where the admin API shows it. The tenant's job drives it. */

import { isReplicaSlot } from '../../common/placement/location-hints.ts';
import type { Move } from '../../common/protocol/responses/tenant.ts';
import { jobTimeMs } from '../agreed-time.ts';
import type { ControlEnv } from '../env.ts';
import { placesByRegion } from '../env.ts';
import { dueKey } from '../jobs/job.ts';
import type { GroupView } from '../membership.ts';
import { hasReplicasIn, slotRegions } from '../placement.ts';
import { type ControlContext, retryOnConflict } from '../registry.ts';
import {
  membersOfRecord,
  type Placement,
  placementForSize,
  placementOf,
  type TenantRecord,
} from '../rows/record.ts';
import { firstDue, writeRecord } from '../rows/records.ts';
import { reportOfLeader } from '../rows/reports.ts';
import { readGroupMove, withoutGroupMove } from './group-move.ts';
import { nextPollMs, reachTarget, startMove } from './loop.ts';
import { type MovePlan, type MoveState, unique } from './plan.ts';
import { applyRecord, disableLocalReads } from './settings.ts';

type MovingRecord = TenantRecord & { readonly tenant: { readonly move: Move } };

export const isMoving = (record: TenantRecord): record is MovingRecord =>
  record.tenant.move !== undefined;

/** Replicas come last in a move, and any change of the voters may interrupt them. */
export function voterMoveOf({ tenant: { move } }: TenantRecord): Move | undefined {
  return move?.reason === 'replicas' ? undefined : move;
}

/**
 * Whether a move has yet to add the tenant's replicas, or to record its members for the routers. A new or
 * restored group has no placement, so this also holds for it.
 */
export function lacksReplicas(env: ControlEnv, record: TenantRecord): boolean {
  const { replicas = [], local_reads } = record.tenant;
  if (!placesByRegion(env) || (replicas.length === 0 && !local_reads)) return false;
  const slots = membersOfRecord(record).map(({ slot }) => slot);
  return slots.length === 0 || !hasReplicasIn(replicas, slots);
}

/**
 * Returns the record with a new move, or with a new target for its move. `before` is the stored
 * record.
 */
export function withMove(
  before: TenantRecord,
  after: TenantRecord,
  reason: Move['reason'],
  replacement: Pick<Placement, 'lost' | 'wanted'> = {},
): MovingRecord {
  const { wanted: _, ...placement } = placementForSize(before, after.tenant.size);
  const { move: earlier, regions } = before.tenant;
  const move = startMove(earlier, reason, regions, after.tenant.regions);
  // A resize that has begun without a move has not noted which learners it added.
  const borrowing = before.isResizing && !earlier ? { borrowed: [] } : {};
  return {
    ...after,
    tenant: { ...after.tenant, move },
    placement: { ...placement, ...borrowing, ...replacement },
    isResizing: move.reason === 'size',
    due: dueKey(jobTimeMs(), after.tenant.id),
  };
}

/**
 * Returns the record without its move, or with its job rescheduled if the move has to wait. A tenant with
 * local reads keeps its job, which turns them on next. Throws Unfinished and RegistryError.
 */
export async function continueMove(
  context: ControlContext,
  initial: MovingRecord,
): Promise<TenantRecord> {
  // From here on, the group refuses the changes of a step that works for an older revision.
  const applied = await applyRecord(context, initial);
  await disableLocalReads(context, applied.tenant);
  let record = await takeOverGroupMove(context, applied);
  const { id, revision, size, regions, replicas, move } = record.tenant;
  const save = async ({ move, placement }: MoveState, { learners }: MovePlan) => {
    // The mark lets a later move borrow learners (`withMove`), so it is dropped if the group has others.
    const isResizing = record.isResizing && learners.length === 0 && move.reason === 'size';
    const next = { ...record, tenant: { ...record.tenant, move }, placement, isResizing };
    record = { ...next, modRevision: (await writeRecord(context, record, next)).modRevision };
  };
  // Only requests have credentials. A request waits for a resize or replicas, but not for a change of regions.
  const isAwaited =
    (move.reason === 'size' || move.reason === 'replicas') && context.credentials !== undefined;
  const view = await reachTarget(
    context,
    { id, revision, target: { size, regions, replicas }, isAwaited, save },
    { move, placement: placementOf(record) },
  );
  if (view !== 'waiting') return finish(context, record, view);
  return writeRecord(context, record, { ...record, due: dueKey(nextPollMs(move), id) });
}

/** The tenant may have been moving when it got its record. The learners of that move belong to this one. */
async function takeOverGroupMove(
  context: ControlContext,
  record: MovingRecord,
): Promise<MovingRecord> {
  const { id, move } = record.tenant;
  const isFirstStep = move.phase === 'starting' && move.reason !== 'replicas';
  const earlier = isFirstStep ? await readGroupMove(context, id) : null;
  if (earlier === null) return record;
  const { joining, leaving } = earlier.move;
  const own = [...joining, ...leaving].filter(
    (slot) => !earlier.placement.borrowed?.includes(slot),
  );
  const tenant = {
    ...record.tenant,
    move: { ...move, leaving: unique([...move.leaving, ...own]) },
  };
  const next = { ...record, tenant };
  const written = await writeRecord(context, record, next, withoutGroupMove(id, earlier));
  return { ...next, modRevision: written.modRevision };
}

/** Returns the record as it is after its move has finished or been abandoned. */
export function withoutMove(record: TenantRecord): TenantRecord {
  const { move: _, ...tenant } = record.tenant;
  const { lost: _lost, wanted: _wanted, borrowed: _borrowed, ...placement } = placementOf(record);
  return { ...record, tenant, placement, isResizing: false };
}

function finish(
  context: ControlContext,
  record: MovingRecord,
  { leader, status }: GroupView,
): Promise<TenantRecord> {
  const settled = withoutMove(record);
  const placement = placementOf(settled);
  const regionOf = slotRegions(placement.foundingRegions, status);
  const slots = new Set([leader.place, ...leader.voters, ...leader.learners.filter(isReplicaSlot)]);
  const members = [...slots].map((slot) => ({ slot, region: regionOf(slot) }));
  const due = settled.tenant.local_reads ? firstDue(settled.tenant) : null;
  const moved = { ...settled, placement: { ...placement, members }, due };
  // A successor reports only when it is next written to, but a recovery needs its place.
  const known = members.filter(({ region }) => region).map(({ slot, region }) => [slot, region]);
  const regions =
    leader.hasRegions && moved.tenant.replaced ? Object.fromEntries(known) : undefined;
  // The leader reports its new members at about the same time.
  return retryOnConflict(async () =>
    writeRecord(
      context,
      record,
      moved,
      await reportOfLeader(context, moved.tenant, leader, regions),
    ),
  );
}
