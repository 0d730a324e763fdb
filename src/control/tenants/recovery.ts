/**
 * The registry's part in recovering a group that has lost its quorum (src/node-do/slot/README.md).
 *
 * A member may have missed its group's deletion or fence. Recovering the group from that member would
 * reopen it, although its name may belong to another group by now (consensus-rules.md 19).
 *
 * See src/control/tenants/README.md#terms for the terms closed and fence.
 */

import { systemTenant, type TenantId, withMetrics } from '../../common/protocol/member.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { startDeadline } from '../../group/deadline.ts';
import { type GroupStatus, groupStatus, newestOf, witnessesOf } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { dueKey } from '../jobs/job.ts';
import { type ControlContext, RegistryError, retryOnConflict, tenantKey } from '../registry.ts';
import { deletedKey } from '../rows/record.ts';
import { readRecord, writeRecord } from '../rows/records.ts';
import { requestRecheck } from './recheck.ts';

interface Recovery {
  readonly id: TenantId;
  readonly name: string;
  /** Whether the registry has confirmed that the group may serve. */
  readonly isConfirmed: boolean;
  /** The members before the recovery. */
  readonly status: GroupStatus;
}

/** Checks with the registry that the group may be recovered. Returns null if it has to stay closed. */
export async function prepareRecovery(
  env: ControlEnv,
  id: TenantId,
  known?: GroupStatus,
): Promise<Recovery | null> {
  const status = known ?? (await groupStatus(env, id, { [withMetrics]: '1' }));
  const name = newestOf(status)?.metrics?.name || id;
  if (id === systemTenant) return { id, name, isConfirmed: true, status };
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  try {
    const mayServe = await retryOnConflict(async () => {
      const holder = await readRecord(context, tenantKey(name));
      if (holder === null) return (await readRecord(context, deletedKey(id))) === null;
      if (holder.tenant.id !== id) return false;
      // Rewriting the record gives a running replacement a conflict, so it commits its fence again in the
      // recovered group.
      if (holder.replacement) await writeRecord(context, holder, holder);
      return true;
    });
    return mayServe ? { id, name, isConfirmed: true, status } : null;
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    // The registry may have lost its quorum with the same nodes, which must not prevent a recovery.
    const isClosed = witnessesOf(status).some(({ isDeleted }) => isDeleted);
    return isClosed ? null : { id, name, isConfirmed: false, status };
  }
}

/**
 * The survivor may have missed settings, such as those that reopen its group, so the tenant's job sends
 * them again. After a recovery of the registry, a job checks all records. Returns a warning if the registry is unavailable.
 */
export async function finishRecovery(
  env: ControlEnv,
  { id, name, isConfirmed }: Recovery,
): Promise<string | undefined> {
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  if (id === systemTenant) return finishRegistryRecovery(context);
  const advice =
    'the recovered member may have outdated settings; when the registry is back, change any setting to send them all again';
  if (!isConfirmed)
    return `the registry is unavailable, so make sure that ${name} was not deleted or replaced. Also, ${advice}`;
  try {
    await retryOnConflict(async () => {
      const holder = await readRecord(context, tenantKey(name));
      if (holder?.tenant.id !== id || holder.tenant.state === 'creating') return;
      await writeRecord(context, holder, { ...holder, due: dueKey(dateMs(), id) });
    });
    return undefined;
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    return `the registry is unavailable, so ${advice}`;
  }
}

async function finishRegistryRecovery(context: ControlContext): Promise<string> {
  // Cloudflare cannot list the tenants that the registry has lost, and routers keep their IDs until they report.
  const redeploy = context.env.routing.hasWorkerLimits(context.env)
    ? ', and redeploy the Worker'
    : '';
  const warning = `the registry may have lost recent changes, so repeat any recent revocations and changes to tenants${redeploy}`;
  try {
    await requestRecheck(context);
    return `${warning}. \`quorate jobs --failing\` will report lost deletions and undeletions`;
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    return `${warning}. The job that looks for such changes may not have started`;
  }
}
