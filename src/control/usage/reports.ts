/**
 * The members and the size of each tenant, as its leader last reported them. They have keys of their
 * own, so a report never gets in the way of a change of the record.
 */

import { tokensInUse } from '../../common/auth/expiring-tokens.ts';
import { assignedRegion } from '../../common/placement/location-hints.ts';
import { foundingSlots } from '../../common/protocol/limits.ts';
import {
  isDefaultId,
  memberPaths,
  systemTenant,
  type TenantId,
} from '../../common/protocol/member.ts';
import {
  isWorthStoring,
  type MemberReport,
  type TenantUsage,
  usageEveryMs,
  votersOf,
  wasLimited,
} from '../../common/reports/usage.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { startDeadline, withTimeout } from '../../group/deadline.ts';
import { groupSize } from '../../group/env.ts';
import { memberStub } from '../../group/post.ts';
import { memberStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { placesByRegion } from '../env.ts';
import { dueKey } from '../jobs/job.ts';
import { hasMoveWithoutJob } from '../legacy/repairs.ts';
import { withVoters } from '../members/manual.ts';
import { withMove } from '../members/move.ts';
import { ignoreInvalidRow } from '../parse-row.ts';
import { hasReplicasIn } from '../placement.ts';
import {
  type ControlContext,
  commit,
  RegistryError,
  type RowReader,
  readAhead,
  readRow,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { alertsOf, type Reason } from '../rows/alerts.ts';
import { implicitRecordOf, implicitReportKey, mayBeImplicit } from '../rows/implicit.ts';
import { lostChangeOf } from '../rows/outdated.ts';
import {
  parseRecord,
  placementOf,
  retiredKey,
  type TenantRecord,
  usageKey,
} from '../rows/record.ts';
import { writeRecord } from '../rows/records.ts';
import { lastReport } from '../rows/reports.ts';
import { usedKey } from '../rows/used.ts';
import { attentionReasonsOf } from './attention.ts';
import { counterWrites, noWrites, type UsageWrites } from './daily.ts';
import { registryFindsLeader } from './leader-check.ts';
import { relistImplicit } from './relist.ts';
import { hasNewToken, saveBuiltInTokens } from './tokens.ts';

const workMs = 10_000;
const leaderQueryMs = 1_000;
/** This comes out of the 30 minutes that backups allow for clock skew. */
const recentMs = 300_000;

/**
 * Called at a member (control/member-control.ts), which reports again if this throws. It usually takes one read and one
 * commit. If the tenant has lost its name, only the counters are stored. `register` may give such a tenant a record first.
 */
export async function reportUsage(
  env: ControlEnv,
  report: MemberReport,
  register?: (context: ControlContext) => Promise<void>,
): Promise<void> {
  const { days = [], unlessReportedBy, ...rest } = report;
  const { id, name, bytes } = rest;
  const usage = 'atMs' in rest ? rest : null;
  if (usage && unlessReportedBy && (await hasJustReported(env, usage, unlessReportedBy))) return;
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  if (usage && id === systemTenant) return retryOnConflict(() => saveBuiltInTokens(context, usage));
  const keys = reportKeysOf(report);
  // A change of the tenant causes a report, so the two often conflict.
  let attempts = 0;
  await retryOnConflict(async () => {
    let read = await readAhead(context, keys);
    const isHidden =
      mayBeImplicit(rest) && !(await read(tenantKey(name))) && (await read(retiredKey(name)));
    if (isHidden && (await relistImplicit(context, name))) read = await readAhead(context, keys);
    if (usage && register && (await readStored(read, usage)) === null) {
      await register(context);
      read = await readAhead(context, keys);
    }
    const counting = counterWrites(context, read, { id, name, bytes, days });
    // An invalid usage row must not hold back the state, which backups need.
    const writes = await counting.catch(() => noWrites);
    const isSaved = usage && (await saveReport(context, usage, attempts++ > 0, read, writes));
    if ((await counting) !== noWrites && !isSaved) await commit(context, { ...writes, drop: [] });
  }).catch(async (error) => {
    // A full registry refuses the counters, but accepts the state alone.
    const isFull = error instanceof RegistryError && error.refused.error === 'NoSpace';
    if (isFull && usage && days.length > 0) await saveReport(context, usage, true);
    throw error;
  });
}

/** The rows that storing the report usually reads. */
export function reportKeysOf(report: MemberReport): string[] {
  const { id, name, days = [] } = report;
  const keys = [tenantKey(name), retiredKey(name)];
  if ('atMs' in report) keys.push(usageKey(name), implicitReportKey(name));
  return days.length > 0 ? [...keys, usedKey(id)] : keys;
}

/**
 * Returns the writes that store the report, for a commit that other tenants share. Returns null if the report needs more,
 * such as an alert or a change of the record, and has to go through `reportUsage`. Throws RegistryError.
 */
export async function sharedWritesOf(
  context: ControlContext,
  report: MemberReport,
): Promise<UsageWrites | null> {
  const { days = [], ...rest } = report;
  const read: RowReader = (key) => readRow(context, key);
  try {
    const stored = await readStored(read, rest);
    if (stored === null) return null;
    const counters = await counterWrites(context, read, { ...rest, days });
    const plan = 'atMs' in rest ? await planReport(context, stored, rest, true, counters) : null;
    if (plan === null) return counters;
    return plan.next === plan.record && !plan.hasAlerts ? plan.writes : null;
  } catch (error) {
    return ignoreInvalidRow(error);
  }
}

/** Whether this report of a missing leader would cause a false alert. Throws RegistryError. */
export async function isOnlyCutOff(env: ControlEnv, usage: TenantUsage): Promise<boolean> {
  const { id, name } = usage;
  if (id === systemTenant) return false;
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  const keys = [tenantKey(name), retiredKey(name), usageKey(name), implicitReportKey(name)];
  const stored = await readStored(await readAhead(context, keys), usage);
  return stored !== null && !stored.previous?.isLeaderless && registryFindsLeader(env, id);
}

async function hasJustReported(env: ControlEnv, { id, atMs }: TenantUsage, slot: number) {
  const reportedAtMs = await withTimeout(leaderQueryMs, async () => {
    const response = await memberStub(env, id as TenantId, slot).fetch(memberPaths.reportedAt);
    return Number(await response.text());
  }).catch(() => 0);
  return Math.abs(atMs - reportedAtMs) < recentMs;
}

/**
 * Returns whether it has stored the report, together with `writes`. If the report `mayBeStale`, as on a retry, a later
 * one takes precedence. Throws Conflict.
 */
export async function saveReport(
  context: ControlContext,
  sent: TenantUsage,
  mayBeStale: boolean,
  read: RowReader = (key) => readRow(context, key),
  writes = noWrites,
): Promise<boolean> {
  const stored = await readStored(read, sent);
  const plan = stored && (await planReport(context, stored, sent, mayBeStale, writes));
  if (plan === null) return false;
  if (plan.next === plan.record) await commit(context, { ...plan.writes, drop: [] });
  else await writeRecord(context, plan.record, plan.next, plan.writes);
  return true;
}

/** Returns null if the report is not worth storing. The result's writes include `writes`. */
async function planReport(
  context: ControlContext,
  stored: Stored,
  sent: TenantUsage,
  mayBeStale: boolean,
  writes: UsageWrites,
) {
  const report = mayBeStale ? afterFollower(sent, stored.previous) : sent;
  if (!isNews(report, stored.previous, mayBeStale)) return null;
  const change = await changeFor(context, stored, report);
  const { alerts, alerted } = newAlerts(context.env, stored, change);
  const hasAlerts = alerts.length > 0;
  if (!(await shouldStore(context, stored.previous, change, hasAlerts))) return null;

  const { record, next, usage } = change;
  const put = [
    [stored.key, JSON.stringify({ ...usage, alerted })] as const,
    ...writes.put,
    ...alerts,
  ];
  const unchanged = [
    [tenantKey(report.name), record.modRevision],
    [stored.key, stored.modRevision],
    ...writes.unchanged,
    ...(stored.registered ? [] : [[retiredKey(report.name), 0n] as const]),
  ] as const;
  return { record, next, hasAlerts, writes: { unchanged, put } };
}

/** The row of a tenant's last report. `registered` is null for an implicit tenant. */
interface Stored {
  readonly key: string;
  readonly modRevision: bigint;
  readonly previous: TenantUsage | null;
  readonly registered: TenantRecord | null;
}

/** The report to store, and the tenant's record before and after it. An unchanged record is the same object. */
interface Change {
  readonly usage: TenantUsage;
  readonly record: TenantRecord;
  readonly next: TenantRecord;
}

/** Returns null if the reporting tenant has lost its name. */
async function readStored(
  read: RowReader,
  report: Pick<TenantUsage, 'id' | 'name'>,
): Promise<Stored | null> {
  const { id, name } = report;
  const registered = await read(tenantKey(name)).then((row) => row && parseRecord(row));
  if (registered ? registered.tenant.id !== id : !mayBeImplicit(report)) return null;
  const key = registered ? usageKey(name) : implicitReportKey(name);
  const row = await read(key);
  if (!registered && (await read(retiredKey(name))) !== null) return null;
  return { key, modRevision: row?.modRevision ?? 0n, previous: lastReport(row), registered };
}

/** A follower's report that has overtaken the leader's knows nothing about silent members. */
function afterFollower(report: TenantUsage, previous?: TenantUsage | null): TenantUsage {
  if (report.isFromFollower || !previous?.isFromFollower || previous.isReminder) return report;
  const { isFromFollower: _, ...later } = previous;
  const { silent = [], atMs } = report;
  return later.atMs > atMs && silent.join() !== later.silent?.join()
    ? { ...later, silent }
    : report;
}

function isNews(report: TenantUsage, previous: TenantUsage | null, mayBeStale: boolean): boolean {
  if (previous === null) return true;
  if (mayBeStale && !previous.isReminder && previous.atMs > report.atMs) return false;
  if (report.isReminder) return previous.id !== report.id || isAging(previous, report);
  return !isOutdated(report, previous);
}

/** The member may send nothing for the next hour, and backups count on a report that is not much older. */
const isAging = (previous: TenantUsage | null, { atMs }: TenantUsage) =>
  previous !== null && atMs - previous.atMs >= usageEveryMs / 2;

async function changeFor(
  context: ControlContext,
  stored: Stored,
  report: TenantUsage,
): Promise<Change> {
  const { registered, previous } = stored;
  const merged = mergedReport(report, previous);
  const record = registered ?? implicitRecordOf(merged);
  const usage = await withRegions(context.env, record, merged, previous);
  if (!registered) return { usage, record, next: record };
  const next = withRepair(context.env, await recordAfter(context, record, previous, usage), usage);
  return { usage, record, next };
}

async function shouldStore(
  context: ControlContext,
  previous: TenantUsage | null,
  change: Change,
  hasAlerts: boolean,
) {
  const { usage, record, next } = change;
  const isNeededForBackups = isAging(previous, usage) && !!configOf(context.env).backupEvery;
  if (next === record) return hasAlerts || isWorthStoring(previous, usage) || isNeededForBackups;
  // A higher revision would hide a deletion that the registry has lost, and reopen the group.
  const isRaised = next.tenant.revision > record.tenant.revision;
  return !isRaised || (await lostChangeOf(context, record)) !== 'closure';
}

function newAlerts(env: ControlEnv, { registered, previous }: Stored, change: Change) {
  const { usage, record, next } = change;
  const nowMs = dateMs();
  const former = registered ?? implicitRecordOf(previous ?? usage);
  // A reason may have ended without a report, because time has passed or the record has changed.
  const known = previous?.alerted ?? attentionReasonsOf(env, former, previous ?? undefined, nowMs);
  const isAlerted = (reason: string): reason is Reason => reason !== 'unfinished';
  const before = known.filter(
    (reason) => reason !== 'token-expiring' || !hasNewToken(previous, usage),
  );
  const after = attentionReasonsOf(env, next, usage, nowMs).filter(isAlerted);
  const alerted = configOf(env).alertUrl && after.length > 0 ? after : undefined;
  return { alerts: alertsOf(env, record, before.filter(isAlerted), after), alerted };
}

function mergedReport(report: TenantUsage, previous: TenantUsage | null): TenantUsage {
  const { atMs, revision, isReminder } = report;
  if (isReminder && previous?.id === report.id) {
    const newest = Math.max(revision, previous.revision);
    return { ...previous, atMs, revision: newest, isFromFollower: true, isReminder };
  }
  return withTokensInUse(withLimit(withLeadersMembers(report, previous), previous), previous);
}

/** Objects never move, so a voter is queried only until it has responded once. */
async function withRegions(
  env: ControlEnv,
  record: TenantRecord,
  report: TenantUsage,
  previous: TenantUsage | null,
): Promise<TenantUsage> {
  const known = previous?.id === report.id ? previous.regions : undefined;
  if (!report.regions && !known) return report;
  const regions = { ...known };
  const missing = slotsWithoutRegion(record, { ...report, regions });
  const queries = missing.map((slot) => memberStatus(env, record.tenant.id, slot, {}));
  for (const member of await Promise.all(queries))
    if ('born' in member) regions[member.place] = member.region ?? null;
  return { ...report, regions };
}

/** The members whose regions are in neither the record nor the report. */
export function slotsWithoutRegion(record: TenantRecord, { members, regions = {} }: TenantUsage) {
  const { foundingRegions } = placementOf(record);
  return members.filter(
    (slot) => !(slot in regions) && assignedRegion(foundingRegions, slot) === null,
  );
}

/** A recovered group may continue from a lower index, so the index counts only while a report can be in flight. */
function isOutdated(report: TenantUsage, previous: TenantUsage): boolean {
  if (report.isFromFollower || report.index === undefined || previous.index === undefined)
    return false;
  return report.index < previous.index && report.atMs < previous.atMs + workMs;
}

/** A follower may even have been removed without knowing it. */
function withLeadersMembers(report: TenantUsage, previous: TenantUsage | null): TenantUsage {
  if (!report.isFromFollower || previous?.index === undefined) return report;
  const { members, learners = [], silent = [], index } = previous;
  if ((report.index ?? 0) >= index) return { ...report, members, learners, silent, index };
  // A removed member finds no leader, and stops before it can take that back.
  if (report.isLeaderless && report.members.some((slot) => !members.includes(slot)))
    return previous;
  const { bytes, revision, alarms = [] } = previous;
  return { ...report, members, learners, silent, index, bytes, revision, alarms };
}

/** Another member, or an earlier instance of this one, may have refused the requests. */
function withLimit(report: TenantUsage, previous: TenantUsage | null): TenantUsage {
  if (report.isLimited || previous?.limitedAtMs === undefined || !wasLimited(previous, dateMs()))
    return report;
  return { ...report, isLimited: true, limitedAtMs: previous.limitedAtMs };
}

/** Follows changes of members that the tenant's job did not make. Returns the same record if there are none. */
async function recordAfter(
  context: ControlContext,
  record: TenantRecord,
  previous: TenantUsage | null,
  usage: TenantUsage,
): Promise<TenantRecord> {
  const { env } = context;
  const { tenant, growsWithNodes, due } = record;
  const revision = tenant.revision + 1;
  // The group may have this revision without the move's settings, so the new job gets the next one.
  if (hasMoveWithoutJob(record))
    return { ...record, tenant: { ...tenant, revision }, due: dueKey(dateMs(), tenant.id) };
  const size = groupSize(env);
  const voters = votersOf(usage);
  if (growsWithNodes && size > tenant.size && voters.length === size && !tenant.move)
    return { ...record, tenant: { ...tenant, size, revision }, growsWithNodes: false };
  const isFromLeader = usage.index !== undefined && !usage.isFromFollower;
  if (!isFromLeader || due !== null) return record;
  // On a cluster, `default` gains and loses members with the nodes.
  if (!placesByRegion(env))
    return isDefaultId(tenant.id) ? withVoters(context, record, voters) : record;
  const isOther =
    voters.length === tenant.size && voters.join() !== (previous && votersOf(previous).join());
  const next = isOther ? await withVoters(context, record, voters) : record;
  const placement = placementOf(next);
  const added = usage.members.filter(
    (slot) => slot > foundingSlots.length && !placement.slots.includes(slot),
  );
  if (added.length === 0) return next;
  return { ...next, placement: { ...placement, slots: [...placement.slots, ...added] } };
}

/**
 * Starts the tenant's job if the group lacks its replicas or local reads. A client may have removed a replica, or
 * the job may have ended without them. A group that also lacks voters, as after a recovery, waits
 * for the operator's resize.
 */
function withRepair(env: ControlEnv, record: TenantRecord, usage: TenantUsage): TenantRecord {
  const { id, state, size, replicas, local_reads } = record.tenant;
  const { learners, isFromFollower } = usage;
  const isIdle = record.due === null && state !== 'creating' && votersOf(usage).length === size;
  if (!isIdle || learners === undefined || isFromFollower) return record;
  if (replicas && placesByRegion(env) && !hasReplicasIn(replicas, learners))
    return withMove(record, record, 'replicas');
  const isOther = local_reads !== undefined && local_reads !== (usage.hasLocalReads ?? false);
  return isOther ? { ...record, due: dueKey(dateMs(), id) } : record;
}

/** Adds the expiring tokens of an earlier report, and drops those that are revoked or unused. */
export function withTokensInUse(
  report: TenantUsage,
  earlier: TenantUsage | null = null,
): TenantUsage {
  const { expiringTokens: _used, revokedTokens: _revoked, ...rest } = report;
  const reports = earlier?.id === report.id ? [earlier, report] : [report];
  const expiringTokens = tokensInUse(reports, dateMs());
  return { ...rest, ...(expiringTokens.length > 0 && { expiringTokens }) };
}
