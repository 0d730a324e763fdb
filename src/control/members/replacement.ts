/**
 * Replaces voters and read replicas that are lost for good.
 *
 * A leader reports that such a member does not respond, which creates this job. The job queries the group's
 * members until all respond again, or until one has been missing for REPLACE_AFTER. It then starts a move to
 * the other members and a successor. A member that reports itself as damaged is replaced at once.
 */

import * as v from 'valibot';
import { isReplicaSlot } from '../../common/placement/location-hints.ts';
import { type TenantId, withMetrics } from '../../common/protocol/member.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { startDeadline } from '../../group/deadline.ts';
import { isCluster } from '../../group/env.ts';
import { type GroupStatus, groupStatus, isInitialized, newestOf } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { placesByRegion } from '../env.ts';
import {
  backoffMs,
  dueKey,
  failureKey,
  type JobOutcome,
  jobIds,
  parseFailure,
  type Reconciler,
} from '../jobs/job.ts';
import { isJobLost, takeBegunReplacement } from '../legacy/repairs.ts';
import { leaderStatus } from '../membership.ts';
import { parseRow } from '../parse-row.ts';
import { damagedMembers, isWiped, regionsAfterLoss, slotRegions } from '../placement.ts';
import { type ControlContext, commit, ignoreConflict, readRow, tenantKey } from '../registry.ts';
import { placementOf, type TenantRecord } from '../rows/record.ts';
import { readRecord, writeRecord } from '../rows/records.ts';
import { readGroupMove, replicasOfGroup, requestMove } from './group-move.ts';
import { voterMoveOf, withMove } from './move.ts';
import type { LostMembers } from './placer.ts';
import { isStalled, unique } from './plan.ts';
import { placerOf } from './region-placer.ts';

const reportMs = 10_000;
/** A voter counts as lost only if it was missing at this many evenly spaced checks, and the first one. */
const checkCount = 4;
/** How long a slot may fail to start before it counts as damaged. */
const unstartableMs = 10_000;
/** How soon the job checks again while the tenant's own job is running. */
const busyMs = 10_000;
/**
 * The longest backoff while another change is stuck. It is below the usual hour, because nothing announces that
 * change's end.
 */
const blockedMsMax = 10 * 60_000;

const monitorKey = (id: string) => `missing/${id}`;

/** The state of the job. */
interface MissingMemberWatch {
  readonly due: string;
  /** The name by which the registry knows the tenant, or an empty string. */
  readonly name: string;
  /** The time since which each voter has been missing, by slot. */
  readonly since: Readonly<Record<number, number>>;
}

interface Replacement {
  readonly lost: readonly number[];
  /** The voters before the replacement. */
  readonly voters: readonly number[];
}

/** What the job has found out about a group that has lost members. */
interface Loss extends Replacement, LostMembers {
  readonly record: TenantRecord | null;
}

const monitorSchema: v.GenericSchema<MissingMemberWatch> = v.object({
  due: v.string(),
  name: v.string(),
  since: v.record(v.string(), v.number()),
});

/** Called at a tenant's leader, or at a damaged member (control/member-control.ts). Throws RegistryError. */
export async function watchVoters(
  env: ControlEnv,
  id: TenantId,
  name: string,
  isUrgent = false,
): Promise<void> {
  if (configOf(env).replaceAfterMs === 'off') return;
  const context = { env, deadline: startDeadline(reportMs, steadyMs()) };
  const key = monitorKey(id);
  const row = await readRow(context, key);
  const existing = row && parseRow(monitorSchema, row);
  if (existing && !isUrgent && !(await isJobLost(context, existing.due))) return;
  const due = dueKey(dateMs(), jobIds.replacement(id));
  const monitor: MissingMemberWatch = { name, since: {}, ...existing, due };
  const put = [
    [key, JSON.stringify(monitor)],
    [due, ''],
  ] as const;
  const unchanged = [[key, row?.modRevision ?? 0n]] as const;
  const drop = existing && existing.due !== due ? [existing.due, failureKey(existing.due)] : [];
  await commit(context, { unchanged, put, drop }).catch(ignoreConflict);
}

export const replacementReconciler: Reconciler = {
  isExclusive: true,
  ownerKeys: ({ subject }) => [monitorKey(subject)],
  async reconcile(context, { subject, state, failures }) {
    const id = subject as TenantId;
    const { replacing, rest } = takeBegunReplacement(state);
    const monitor = parseRow(monitorSchema, rest);
    const done: JobOutcome = { status: 'done', writes: { put: [], drop: [monitorKey(id)] } };
    const named = await readRecord(context, tenantKey(monitor.name || id));
    const record = named?.tenant.id === id ? named : null;
    const queryStatus = statusQuery(context.env, id);
    if (await isLeftAlone(context.env, monitor, record, queryStatus)) return done;
    if (replacing) {
      const { status, leader } = await leaderStatus(context, id);
      if (replacing.lost.some((slot) => leader.voters.includes(slot)))
        await moveGroupFrom(context, id, status, replacing, []);
      return { status: 'continue', atMs: dateMs() + busyMs, state: JSON.stringify(monitor) };
    }
    const afterMs = configOf(context.env).replaceAfterMs;
    if (afterMs === 'off') return done;
    const status = await queryStatus();
    // A damaged member cannot report the tenant's name.
    const name = newestOf(status)?.metrics?.name;
    if (!monitor.name && name && name !== id)
      return { status: 'continue', atMs: dateMs(), state: JSON.stringify({ ...monitor, name }) };
    const replicas = record ? record.tenant.replicas : replicasOfGroup(context.env, id);
    const { voters, missing } = missingMembers(status, replicas !== undefined);
    const damaged = damagedMembers(status);
    if (missing.length === 0 && damaged.length === 0) return done;
    const missingVoters = missing.filter((slot) => voters.includes(slot));
    if (2 * missingVoters.length >= voters.length) {
      const error = `members ${missingVoters.join(', ')} of ${id} are unavailable; none is replaced without a healthy majority. If they are lost for good, use /v1/recover or restore a backup`;
      return { status: 'retry', error, state: JSON.stringify({ ...monitor, since: {} }) };
    }
    const triage = await placerOf(context.env).repair?.triage(context.env, id, status, missing);
    const { awaited = missing, unstartable = [] } = triage ?? {};
    if (awaited.length === 0 && damaged.length === 0) return done;
    const now = dateMs();
    const delayOf = (slot: number) =>
      unstartable.includes(slot) ? Math.min(afterMs, unstartableMs) : afterMs;
    const { since, overdue, nextCheckMs } = timeAbsences(monitor, awaited, delayOf, now);
    const watchState = JSON.stringify({ ...monitor, since });
    const lost = unique([...overdue, ...damaged]);
    if (lost.length === 0) return { status: 'continue', atMs: nextCheckMs, state: watchState };
    const loss = { id, record, status, voters, lost, damaged, unstartable };
    const start = await startReplacement(context, loss);
    if (typeof start === 'object')
      return { status: 'retry', error: start.refusal, state: watchState };
    const obstacle = await obstacleToChange(context, id, record);
    if (obstacle !== null) {
      const error = `member ${lost.join(' and ')} of ${id} cannot be replaced yet: ${obstacle}`;
      const pauseMs = Math.min(backoffMs(failures + 1), blockedMsMax);
      return { status: 'retry', error, state: watchState, pauseMs };
    }
    const isUrgent = start === 'started' || damaged.length > 0;
    const delayMs = isUrgent ? busyMs : Math.max(busyMs, afterMs / checkCount);
    return { status: 'continue', atMs: now + delayMs, state: watchState };
  },
};

/** Returns since when each member has been missing, which ones have exceeded their delay, and when to check again. */
function timeAbsences(
  monitor: MissingMemberWatch,
  missing: readonly number[],
  delayOf: (slot: number) => number,
  now: number,
) {
  const sinceOf = (slot: number) => monitor.since[slot] ?? now;
  const nextCheckOf = (slot: number) =>
    Math.min(now + delayOf(slot) / checkCount, sinceOf(slot) + delayOf(slot));
  return {
    since: Object.fromEntries(missing.map((slot) => [slot, sinceOf(slot)])),
    overdue: missing.filter((slot) => now - sinceOf(slot) >= delayOf(slot)),
    nextCheckMs: Math.min(...missing.map(nextCheckOf)),
  };
}

/** Starts the move that replaces the lost members. Returns 'busy' if another change has to finish first. */
async function startReplacement(
  context: ControlContext,
  loss: Loss,
): Promise<'started' | 'busy' | { readonly refusal: string }> {
  const { env } = context;
  const { id, record, status, voters, lost, damaged } = loss;
  // A replaced member deletes its data when it returns, and may have had the last good copy.
  const withData = lost.filter((slot) => !isWiped(status, slot) && !damaged.includes(slot));
  if (newestOf(status)?.metrics?.alarms?.includes('CORRUPT') && withData.length > 0)
    return {
      refusal: `member ${withData.join(' and ')} of ${id} is not replaced during the CORRUPT alarm, because it may have the only correct data. Replace it by hand, or clear the alarm`,
    };
  // A move between regions abandons unreachable slots by itself. A move between nodes has to be
  // given the lost slots.
  const groupMove = placesByRegion(env) ? await readGroupMove(context, id) : null;
  if ((groupMove && groupMove.move.reason !== 'replicas') || (record && isBusy(record)))
    return 'busy';
  const refusal = await placerOf(env).repair?.prepare(context, loss);
  if (refusal) return { refusal };
  if (record && placesByRegion(env)) await beginMove(context, record, status, { lost, voters });
  else await moveGroupFrom(context, id, status, { lost, voters });
  return 'started';
}

/** Returns a function that queries the group on its first call, and then returns the same status. */
function statusQuery(env: ControlEnv, id: TenantId): () => Promise<GroupStatus> {
  let status: Promise<GroupStatus> | undefined;
  return () => (status ??= groupStatus(env, id, { [withMetrics]: '1' }));
}

/** A deleted tenant needs only its damaged members replaced, and only on a cluster, where they block a node's removal. */
async function isLeftAlone(
  env: ControlEnv,
  { name }: MissingMemberWatch,
  record: TenantRecord | null,
  queryStatus: () => Promise<GroupStatus>,
): Promise<boolean> {
  if (record !== null) return false;
  // Without a name, the tenant may be implicit. A damaged member cannot report the name either.
  if (name === '' && !newestOf(await queryStatus())?.isDeleted) return false;
  if (!isCluster(env)) return true;
  const status = await queryStatus();
  const damaged = damagedMembers(status).length;
  // A tenant is often replaced because it is beyond repair, and its job would then fail until the purge.
  const isBeyondRepair = 2 * damaged >= status.members.length;
  return isBeyondRepair || damaged === 0;
}

/** Returns why the change that a replacement waits for does not advance, or null if it does. */
async function obstacleToChange(
  context: ControlContext,
  id: TenantId,
  record: TenantRecord | null,
): Promise<string | null> {
  const failure = record?.due && isBusy(record) && (await readRow(context, failureKey(record.due)));
  if (failure) return parseFailure(failure).error;
  const move = (await readGroupMove(context, id))?.move ?? (record && voterMoveOf(record));
  return move && isStalled(move)
    ? `its move has made no progress since ${move.progressed_at}`
    : null;
}

/**
 * Whether the tenant's job has to finish first. Adding replicas and turning on local reads do not count, because
 * they may be waiting for the lost member, or for a region that is down.
 */
function isBusy(record: TenantRecord): boolean {
  const { tenant, due, isResizing, replacement } = record;
  if (voterMoveOf(record)) return true;
  const hasReadWork = tenant.move !== undefined || tenant.local_reads === true;
  const hasOtherWork = isResizing || replacement !== undefined || tenant.state === 'creating';
  return due !== null && (hasOtherWork || !hasReadWork);
}

/** A member is missing if its slot does not respond, or has lost its data. */
function missingMembers(status: GroupStatus, hasReplicas: boolean) {
  const newest = newestOf(status);
  const unreachable = status.members
    .filter((member) => 'error' in member)
    .map(({ place }) => place);
  if (newest === undefined) return { voters: unreachable, missing: unreachable };
  const present = status.members
    .filter(isInitialized)
    .filter(({ groupId }) => groupId === newest.groupId);
  const watched = [...newest.voters, ...(hasReplicas ? newest.learners.filter(isReplicaSlot) : [])];
  const missing = watched.filter((slot) => !present.some(({ place }) => place === slot));
  return { voters: newest.voters, missing };
}

function beginMove(
  context: ControlContext,
  record: TenantRecord,
  status: GroupStatus,
  { lost, voters }: Replacement,
): Promise<TenantRecord> {
  const { env } = context;
  const { id, name } = record.tenant;
  const regionOf = slotRegions(placementOf(record).foundingRegions, status);
  const wanted = regionsAfterLoss(env, status, voters, lost, regionOf);
  const audit = ['member-replace', name, { id, members: lost }] as const;
  const moving = withMove(record, record, 'replacement', { lost, wanted });
  return writeRecord(context, record, moving, { audit });
}

async function moveGroupFrom(
  context: ControlContext,
  id: TenantId,
  status: GroupStatus,
  { lost, voters }: Replacement,
  borrowed?: readonly number[],
): Promise<void> {
  const { env } = context;
  const wanted = regionsAfterLoss(env, status, voters, lost, slotRegions([], status));
  const target = placesByRegion(env)
    ? { size: voters.length, wanted }
    : ({ size: 'keep' } as const);
  const earlier = await readGroupMove(context, id);
  const { modRevision } = await requestMove(context, id, { ...target, lost, borrowed });
  if (modRevision !== earlier?.modRevision)
    console.warn(`${id}: replacing the lost member ${lost.join(' and ')}`);
}
