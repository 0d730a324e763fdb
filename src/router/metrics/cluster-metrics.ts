/**
 * The registry's view of all tenants and their backups, for `?place=node`. The rows are cached
 * until the registry changes, so scrapes of an idle cluster do not wake the registry.
 */

import { tokensInUse } from '../../common/auth/expiring-tokens.ts';
import { defaultTenant, systemTenant } from '../../common/protocol/member.ts';
import type { RegistryHealth } from '../../common/reports/registry-health.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { configOf } from '../../common/settings/config.ts';
import { roundDueMs } from '../../control/backups/round.ts';
import {
  type BackupStatus,
  backupStatusKey,
  isUnsaved,
  parseBackupStatuses,
} from '../../control/backups/status.ts';
import { scheduleOf } from '../../control/backups/storage.ts';
import { nodeControlOf } from '../../control/node-control.ts';
import { ignoreInvalidRow, parseEach } from '../../control/parse-row.ts';
import { type ControlContext, prefixEnd, RegistryError, scanRows } from '../../control/registry.ts';
import {
  readRegistryHealth,
  registryReasonsOf,
  stalledForMs,
} from '../../control/registry-attention.ts';
import { parseAnyRecord, readAnyRecord, scanAllRecords } from '../../control/rows/implicit.ts';
import { retiredKey, type TenantRecord } from '../../control/rows/record.ts';
import { reportsOf } from '../../control/rows/reports.ts';
import { attentionReasonsOf } from '../../control/usage/attention.ts';
import { startDeadline, withTimeout } from '../../group/deadline.ts';
import type { KeepAlive } from '../../group/env.ts';
import type { RouterEnv } from '../env.ts';
import { family, type Sample } from './text.ts';

/** The pause between two reads grows with their cost: a minute for 1,000 tenants. */
const pauseMinMs = 5_000;
const pausePerTenantMs = 60;
/** A node without a member of the registry cannot tell whether the registry has changed. */
const pauseWithoutMemberMs = 300_000;
const readWithinMs = 20_000;
/** A read that takes longer continues in the background, so that the scrape does not time out. */
const waitMs = 2_000;

interface Snapshot {
  readonly records: readonly TenantRecord[];
  /** Keyed by tenant ID, like `notes`. */
  readonly reports: ReadonlyMap<string, TenantUsage>;
  readonly notes: ReadonlyMap<string, BackupStatus>;
  /** The names of deleted tenants. Only read if there can be implicit tenants. */
  readonly retired: ReadonlySet<string>;
  readonly backupsDueMs: number | null;
  readonly health: RegistryHealth;
  readonly registryReasons: readonly string[];
}

const cache = perIsolate(() => ({
  snapshot: null as Snapshot | null,
  /** The revision of this node's registry member before the snapshot was read. */
  revision: null as number | null,
  readAt: Number.NEGATIVE_INFINITY,
  pausedUntil: Number.NEGATIVE_INFINITY,
  hasFailed: false,
}));

/** `revision` is that of this node's registry member, or null if none has run here. */
export async function clusterMetrics(
  env: RouterEnv,
  revision: number | null,
  keepGoing: KeepAlive,
): Promise<string> {
  if (isRefreshDue(revision)) {
    const refreshing = refresh(env, revision);
    keepGoing(refreshing);
    await withTimeout(waitMs, () => refreshing).catch(() => {});
  }
  const { snapshot, hasFailed } = cache();
  const schedule = scheduleOf(env);
  return [
    gauge('registry_up', '0 if the last attempt to read the registry failed.', [
      [{}, Number(!hasFailed)],
    ]),
    gauge('backup_interval_seconds', 'QUORATE_BACKUP_EVERY. 0 if no backups are scheduled.', [
      [{}, schedule === 'off' ? 0 : schedule.everyMs / 1_000],
    ]),
    snapshot === null ? '' : snapshotMetrics(env, snapshot, await implicitTenants(env, snapshot)),
  ].join('');
}

function isRefreshDue(revision: number | null): boolean {
  const state = cache();
  const now = steadyMs();
  if (now < state.pausedUntil) return false;
  if (state.hasFailed || revision !== state.revision) return true;
  // Jobs that cannot run change no revision.
  if (state.snapshot && stalledForMs(state.snapshot.health) >= 0) return true;
  return revision === null && now - state.readAt >= pauseWithoutMemberMs;
}

async function refresh(env: RouterEnv, revision: number | null): Promise<void> {
  const state = cache();
  const readAt = steadyMs();
  state.pausedUntil = readAt + readWithinMs;
  try {
    const snapshot = await read({ env, deadline: startDeadline(readWithinMs, readAt) });
    Object.assign(state, { snapshot, revision, readAt, hasFailed: false });
  } catch (error) {
    state.hasFailed = true;
    if (!(error instanceof RegistryError)) console.error('cannot read the registry:', error);
  }
  const tenants = state.snapshot?.records.length ?? 0;
  state.pausedUntil = steadyMs() + Math.max(pauseMinMs, tenants * pausePerTenantMs);
}

async function read(context: ControlContext): Promise<Snapshot> {
  const { env } = context;
  const scan = (prefix: string) => scanRows(context, prefix, prefixEnd(prefix));
  const hasBackups = scheduleOf(env) !== 'off';
  const records: TenantRecord[] = [];
  for await (const rows of scanAllRecords(context, null, 1_000))
    records.push(...parseEach(rows, parseAnyRecord).valid);
  const builtIn = await readAnyRecord(context, defaultTenant).catch(ignoreInvalidRow);
  if (builtIn?.tenant.implicit) records.push(builtIn);
  const backupStatuses = new Map<string, BackupStatus>();
  if (hasBackups)
    for await (const rows of scan(backupStatusKey('')))
      for (const backupStatus of parseBackupStatuses(rows, env))
        backupStatuses.set(backupStatus.id, backupStatus);
  const retired = new Set<string>();
  if (configOf(env).openTenants)
    for await (const rows of scan(retiredKey('')))
      for (const { key } of rows) retired.add(key.slice(retiredKey('').length));
  const backupsDueMs = hasBackups ? await roundDueMs(context).catch(ignoreInvalidRow) : null;
  const health = await readRegistryHealth(context);
  return {
    health,
    registryReasons: registryReasonsOf(health),
    records,
    reports: await reportsOf(
      context,
      records.filter(({ usage }) => usage === undefined),
    ),
    notes: backupStatuses,
    retired,
    backupsDueMs,
  };
}

/** The tenants that have no record. The ID of such a tenant is its name. */
async function implicitTenants(env: RouterEnv, { records, retired }: Snapshot): Promise<string[]> {
  const registered = new Set(records.map(({ tenant }) => tenant.name));
  const nodes = nodeControlOf(env);
  const implicit =
    nodes && configOf(env).openTenants ? await nodes.possibleImplicitTenants(env) : [];
  return [defaultTenant, ...implicit].filter((name) => !registered.has(name) && !retired.has(name));
}

export function snapshotMetrics(
  env: RouterEnv,
  snapshot: Snapshot,
  implicit: readonly string[],
): string {
  const { records, reports, notes: backupStatuses, backupsDueMs } = snapshot;
  const nowMs = dateMs();
  const tenants = [
    ...records.map(({ tenant }) => tenant),
    ...implicit.map((name) => ({ name, id: name, state: 'active' })),
  ];
  const attention = records.flatMap((record) => {
    const { name, id } = record.tenant;
    const report = record.usage ?? reports.get(id);
    const usage = report && { ...report, expiringTokens: tokensInUse([report], nowMs) };
    const reasons = attentionReasonsOf(
      env,
      record,
      usage,
      nowMs,
      isUnsaved(backupStatuses.get(id)),
    );
    return reasons.map((reason): Sample => [{ tenant: name, reason }, 1]);
  });
  for (const reason of snapshot.registryReasons)
    attention.push([{ tenant: systemTenant, reason }, 1]);
  const backupSamples = (read: (backupStatus: BackupStatus) => number | undefined) =>
    tenants.flatMap(({ name, id }): Sample[] => {
      const backupStatus = backupStatuses.get(id);
      const value = backupStatus && read(backupStatus);
      return value === undefined ? [] : [[{ tenant: name }, value]];
    });
  return [
    gauge(
      'tenant_info',
      'One series for each tenant.',
      tenants.map(({ name, id, state }) => [{ tenant: name, id, state }, 1]),
    ),
    gauge('tenant_attention', 'Present while the tenant needs attention.', attention),
    gauge(
      'backup_last_timestamp_seconds',
      "When the tenant's newest backup was taken.",
      backupSamples(({ last }) => last && last.atMs / 1_000),
    ),
    gauge(
      'backup_failures',
      "Consecutive failures. Present while the tenant's backups fail.",
      backupSamples(({ fault }) => fault?.times),
    ),
    gauge(
      'backup_due_timestamp_seconds',
      'When the running or next round of backups is due.',
      backupsDueMs === null ? [] : [[{}, backupsDueMs / 1_000]],
    ),
  ].join('');
}

function gauge(name: string, help: string, samples: readonly Sample[]): string {
  return family(`quorate_${name}`, 'gauge', help, samples);
}
