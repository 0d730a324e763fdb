/**
 * A restore retires names before it knows whether clients have written to them, and the registry discards the reports
 * of such a name. A tenant that keeps serving has to be listed again, or its backups would stop.
 */
import { defaultTenant, type TenantId } from '../../common/protocol/member.ts';
import { type ControlContext, commit, implicitKey, readAhead, tenantKey } from '../registry.ts';
import { reportOfImplicit } from '../rows/implicit.ts';
import { deletedKey, purgedKey, retiredKey } from '../rows/record.ts';
import { lastReport } from '../rows/reports.ts';
import { restoreKey } from '../rows/restore.ts';
import { parseOrFailed, tenantRestoreKey } from '../rows/tenant-restore.ts';

/** Returns whether the name's first ID is an open implicit tenant with data. Throws RegistryError. */
export async function relistImplicit(context: ControlContext, name: string): Promise<boolean> {
  if (name === defaultTenant) return false;
  const absent = [tenantKey(name), deletedKey(name), purgedKey(name, name)];
  const others = [restoreKey, tenantRestoreKey(name), implicitKey(name)];
  const read = await readAhead(context, [...absent, ...others]);
  const [restore, progress, report = null] = await Promise.all(others.map(read));
  if (!restore || (await Promise.all(absent.map(read))).some(Boolean)) return false;
  // The data may be that of a predecessor, which is being restored as a deleted tenant.
  const state = progress && parseOrFailed(progress).state;
  if (state && 'transfer' in state && state.transfer) return false;
  const found = await reportOfImplicit(context.env, name as TenantId);
  if (found === null) return false;
  const usage = { ...found, ...lastReport(report), atMs: found.atMs, revision: found.revision };
  await commit(context, {
    unchanged: absent.map((key) => [key, 0n]),
    put: [[implicitKey(name), JSON.stringify(usage)]],
    drop: [retiredKey(name)],
  });
  return true;
}
