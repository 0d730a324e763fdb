/** Decides whether slot 1 may create a group under an ID (consensus-rules.md 22). */

import { type FoundingVerdict, systemTenant, type TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import type { Subrequests } from '../../common/runtime/subrequests.ts';
import { startDeadline } from '../../group/deadline.ts';
import { configuredDestination } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import { type ControlContext, readRow, tenantKey } from '../registry.ts';
import { readRecord } from '../rows/records.ts';
import { isRunning, readRestore } from '../rows/restore.ts';
import { parseTenantRestore, resultOf, tenantRestoreKey } from '../rows/tenant-restore.ts';
import { standingOf, writeTombstones } from '../tenants/standing.ts';

/** `depth` is that of the request which the member serves. Throws Unfinished and RegistryError. */
export async function checkFounding(
  env: ControlEnv,
  id: TenantId,
  depth: number,
): Promise<FoundingVerdict> {
  if (id === systemTenant) return 'allowed';
  // A slot without a member has no alarm, so these few calls cannot wait for another invocation.
  const subrequests: Subrequests = { run: (_, call) => call(depth + 1) };
  const context = { env: { ...env, subrequests }, deadline: startDeadline(null, steadyMs()) };
  const [isHeld, standing] = await Promise.all([
    awaitsRestore(context, id),
    standingOf(context, id),
  ]);
  if (isHeld) return 'held';
  if (standing !== 'forgotten') return standing;
  await writeTombstones(context, id);
  return 'gone';
}

async function awaitsRestore(context: ControlContext, id: TenantId): Promise<boolean> {
  if (configuredDestination(context.env, null) === 'none') return false;
  const restore = await readRestore(context);
  if (restore === null) return false;
  if (restore.phase === 'importing') return true;
  const row = await readRow(context, tenantRestoreKey(id));
  if (row === null) return false;
  const { state } = parseTenantRestore(row);
  // A row may still have this step after its restore has ended.
  if (state.step === 'retiring' && state.retiresName) return isRunning(restore);
  if (state.step !== 'held') return resultOf(state) === 'waiting';
  // The row may not show that the tenant was deleted.
  const { name, record } = state.entry;
  return !record || (await readRecord(context, tenantKey(name)))?.tenant.id === id;
}
