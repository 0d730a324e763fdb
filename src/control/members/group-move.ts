/**
 * A move whose state is in a row of its own, `moves/{id}`, and which has its own job. It serves the groups
 * that have no record, such as the registry's. It also serves all groups on a cluster of nodes, because
 * a move in a record is planned by region.
 */

import * as v from 'valibot';
import { systemTenant, type TenantId } from '../../common/protocol/member.ts';
import type { Move } from '../../common/protocol/responses/tenant.ts';
import { remainingMs } from '../../group/deadline.ts';
import { jobTimeMs } from '../agreed-time.ts';
import { type ControlEnv, placesByRegion, registryReplicas } from '../env.ts';
import { dueKey, failureKey, jobIds, type Reconciler, Unfinished } from '../jobs/job.ts';
import { NoGroup } from '../membership.ts';
import { parseRow } from '../parse-row.ts';
import {
  type AuditEvent,
  type ControlContext,
  commit,
  type RegistryChange,
  RegistryConflict,
  readPage,
  readRow,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { type Placement, placementSchema, storedMoveSchema } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { type Members, type SizeRule, voterCount } from '../rows/size.ts';
import { nextPollMs, reachTarget, startMove } from './loop.ts';
import { type MoveState, type MoveTarget, unique } from './plan.ts';
import { placerOf } from './region-placer.ts';
import { applyLeaderRegion } from './settings.ts';

const moveKey = (id: string) => `moves/${id}`;

interface StoredMove extends MoveState {
  readonly target: MoveTarget;
  /**
   * The job's initial key. A job that finds no row finishes by itself, so deleting this key only
   * saves an alarm.
   */
  readonly job: string;
  /** Set by a change of regions: the revision of the settings that name the leader's region. */
  readonly revision?: number | undefined;
  /** The name of the tenant whose record states the size, if there is one. */
  readonly name?: string | undefined;
}

const storedSchema = v.object({
  target: v.object({
    size: v.union([v.number(), v.picklist(['keep', 'automatic'])]),
    regions: v.array(v.string()),
  }),
  move: storedMoveSchema,
  placement: placementSchema,
  job: v.string(),
  revision: v.optional(v.number()),
  name: v.optional(v.string()),
});

export type GroupMove = StoredMove & { readonly modRevision: bigint };

export async function readGroupMove(
  context: ControlContext,
  id: TenantId,
): Promise<GroupMove | null> {
  const row = await readRow(context, moveKey(id));
  return row && { ...parseRow(storedSchema, row), modRevision: row.modRevision };
}

/** Returns the writes that remove a move and its job. */
export function withoutGroupMove(id: string, { job, modRevision }: GroupMove): RegistryChange {
  const key = moveKey(id);
  return { unchanged: [[key, modRevision]], put: [], drop: [key, job, failureKey(job)] };
}

export interface MoveRequest extends Pick<Placement, 'lost' | 'wanted' | 'borrowed'> {
  /** Only a number replaces the target of a move that is in progress. */
  readonly size: SizeRule;
  readonly skipsDownNodes?: true;
  readonly regions?: Pick<Move, 'from' | 'to'>;
  readonly name?: string;
  readonly audit?: AuditEvent;
}

/** Stores the target, and a job that works toward it from `atMs` on. Throws RegistryError. */
export function requestMove(
  context: ControlContext,
  id: TenantId,
  request: MoveRequest,
  atMs = jobTimeMs(),
): Promise<GroupMove> {
  return retryOnConflict(async () => {
    const earlier = await readGroupMove(context, id);
    if (earlier && isCoveredBy(earlier, request)) return earlier;
    const job = dueKey(Math.ceil(atMs), jobIds.move(id));
    // The registry's own revision is higher than that of any earlier move.
    const revision = request.regions
      ? (await readPage(context, moveKey(id), '', 1)).revision + 1
      : earlier?.revision;
    const next = { ...withNewTarget(earlier, request), job, revision };
    const stale = earlier && earlier.job !== job ? [earlier.job, failureKey(earlier.job)] : [];
    const more = { put: [[job, '']] as const, drop: stale };
    const { audit } = request;
    return write(context, id, earlier?.modRevision ?? 0n, next, audit ? { ...more, audit } : more);
  });
}

function isCoveredBy({ target, placement }: StoredMove, request: MoveRequest) {
  const { size, skipsDownNodes, regions, lost = [] } = request;
  const isSameSize =
    typeof size !== 'number' || (size === target.size && skipsDownNodes === target.skipsDownNodes);
  return isSameSize && !regions && lost.every((slot) => placement.lost?.includes(slot));
}

function withNewTarget(earlier: StoredMove | null, request: MoveRequest): Omit<StoredMove, 'job'> {
  const { size, skipsDownNodes, regions, lost = [], wanted, borrowed } = request;
  const keepsTarget = earlier !== null && typeof size !== 'number';
  const target = keepsTarget
    ? earlier.target
    : { size, skipsDownNodes, regions: regions?.to ?? [] };
  const reason = regions ? 'regions' : typeof size === 'number' && !wanted ? 'size' : 'replacement';
  const { wanted: before, ...placement } = earlier?.placement ?? { foundingRegions: [], slots: [] };
  return {
    ...earlier,
    target,
    name: keepsTarget ? earlier.name : request.name,
    move: startMove(earlier?.move, reason, regions?.from ?? [], target.regions),
    placement: {
      borrowed,
      ...placement,
      wanted: keepsTarget ? before : wanted,
      lost: unique([...(placement.lost ?? []), ...lost]),
    },
  };
}

async function write(
  context: ControlContext,
  id: TenantId,
  before: bigint,
  next: StoredMove,
  { put = [], drop = [], ...more }: Partial<RegistryChange> = {},
): Promise<GroupMove> {
  const key = moveKey(id);
  const text = JSON.stringify({ ...next, modRevision: undefined });
  const change = { unchanged: [[key, before]], put: [[key, text], ...put], drop, ...more } as const;
  return { ...next, modRevision: await commit(context, change) };
}

/**
 * Stores the target, and works toward it until the deadline. Returns whether the group has reached
 * it. If not, or if this throws Unfinished, the move's job continues. `revision` is the revision of
 * the settings that the caller has applied.
 */
export function moveGroup(
  context: ControlContext,
  id: TenantId,
  request: MoveRequest,
  revision?: number,
): Promise<boolean> {
  const jobAtMs = jobTimeMs() + remainingMs(context.deadline);
  // The job or another caller may work on the same move.
  return retryOnConflict(async () => {
    const stored = await requestMove(context, id, request, jobAtMs);
    return (await advance(context, id, stored, true, revision)) === 'done';
  });
}

/**
 * Among the groups without a record, only the registry has replicas. Returns undefined if none are
 * managed.
 */
export function replicasOfGroup(env: ControlEnv, id: TenantId): readonly string[] | undefined {
  return id === systemTenant && placesByRegion(env) ? registryReplicas(env) : undefined;
}

/** The size of a group that has no record yet. Read the move before the members, because it may end in between. */
export async function sizeToRecord(
  context: ControlContext,
  id: TenantId,
  move: GroupMove | null,
  group: Members,
): Promise<number> {
  const target = move?.placement.wanted?.length ?? move?.target.size;
  const voters = typeof target === 'number' ? target : voterCount(group);
  return placerOf(context.env).sizeToRecord(context, id, voters);
}

async function advance(
  context: ControlContext,
  id: TenantId,
  initial: GroupMove,
  isAwaited: boolean,
  revision = initial.revision,
): Promise<'done' | 'waiting'> {
  let stored = initial;
  const target = { ...stored.target, replicas: replicasOfGroup(context.env, id) };
  const save = async (state: MoveState) => {
    stored = await write(context, id, stored.modRevision, { ...stored, ...state });
  };
  try {
    if (stored.revision !== undefined)
      await applyLeaderRegion(context, id, stored.revision, target.regions[0] ?? '');
    const result = await reachTarget(context, { id, target, revision, isAwaited, save }, stored);
    if (result === 'waiting') return result;
  } catch (error) {
    // The tenant was purged.
    if (!(error instanceof NoGroup)) throw error;
  }
  await commit(context, withoutGroupMove(id, stored));
  return 'done';
}

async function tenantOf(context: ControlContext, id: TenantId, { name }: StoredMove) {
  const record = name === undefined ? null : await readRecord(context, tenantKey(name));
  return record?.tenant.id === id ? record.tenant : null;
}

export const groupMoveReconciler: Reconciler = {
  async reconcile(context, { subject }) {
    const id = subject as TenantId;
    const found = await readGroupMove(context, id);
    if (found === null) return { status: 'done' };
    const tenant = await tenantOf(context, id, found);
    // The record's size overrides a target that is out of date.
    const stored =
      tenant && tenant.size !== found.target.size
        ? await requestMove(context, id, { size: tenant.size, name: tenant.name })
        : found;
    try {
      const result = await advance(context, id, stored, false, tenant?.revision);
      if (result === 'done') return { status: 'done' };
    } catch (error) {
      // The move has a new target, or another caller has advanced it.
      if (!(error instanceof RegistryConflict)) throw error;
    }
    return { status: 'continue', atMs: nextPollMs(stored.move) };
  },
};

/**
 * Works toward a target until the deadline, and stores nothing, so no job continues the move. Use
 * it only for a group that has no learners added by an operator, or that is about to be discarded.
 * Throws Unfinished.
 */
export async function moveWithoutJob(
  context: ControlContext,
  id: TenantId,
  target: MoveTarget,
): Promise<void> {
  const spec = { id, target, isAwaited: true, save: async () => {} };
  const move = startMove(undefined, 'size', [], []);
  const placement = { foundingRegions: [], slots: [], borrowed: [] };
  if ((await reachTarget(context, spec, { move, placement })) === 'waiting')
    throw new Unfinished(`the members of ${id} are still changing`);
}

/** Shrinks a group that is about to be discarded to one slot. Throws Unfinished and RegistryError. */
export async function shrinkToSlot(
  context: ControlContext,
  id: TenantId,
  onlySlot: number,
): Promise<void> {
  await retryOnConflict(async () => {
    const earlier = await readGroupMove(context, id);
    if (earlier) await commit(context, withoutGroupMove(id, earlier));
  });
  await moveWithoutJob(context, id, { size: 1, regions: [], onlySlot });
}
