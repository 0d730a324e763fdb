/**
 * Erases a customer: purges each of its tenants, and then deletes their backups (src/control/tenants/README.md#erasure).
 * The request first writes `erasures/{origin}` and a job, which repeats the work until it finds nothing to do.
 */
import * as v from 'valibot';
import { StorageError } from '../../backup/files.ts';
import { defaultTenant, isDefaultId, type TenantId } from '../../common/protocol/member.ts';
import type { Admin } from '../../common/protocol/responses/admin.ts';
import { tenantId } from '../../common/protocol/responses/tenant.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { remainingMs, startDeadline } from '../../group/deadline.ts';
import { jobTimeMs } from '../agreed-time.ts';
import { dueKey, failureKey, jobIds, type Reconciler } from '../jobs/job.ts';
import { parseRow } from '../parse-row.ts';
import {
  type ControlContext,
  commit,
  RegistryError,
  readRow,
  retryOnConflict,
} from '../registry.ts';
import { readAnyRecord } from '../rows/implicit.ts';
import { firstRunDelayMs, originOf } from '../rows/record.ts';
import { isRunning, readRestore } from '../rows/restore.ts';
import { tenantRestoreKey } from '../rows/tenant-restore.ts';
import { deleteTenant } from '../tenants/delete.ts';
import { TenantError } from '../tenants/errors.ts';
import { type Erasure, eraseBackups, ownersInRegistry } from './backups.ts';
import { type Customer, copiesOf, findCustomer, nameOfId, recordsNamed } from './customer.ts';

type Report = Admin['erasure'];

export interface ErasureSpec {
  readonly id: TenantId;
  readonly name?: string | undefined;
  readonly backups: readonly string[];
  readonly keep: readonly string[];
}

const erasureKey = (origin: string) => `erasures/${origin}`;
const erasureSchema = v.object({
  name: v.string(),
  origin: tenantId,
  backups: v.array(v.string()),
  due: v.string(),
});

/** Throws TenantError and RegistryError, but not once the erasure has been recorded. */
export async function eraseCustomer(context: ControlContext, spec: ErasureSpec): Promise<Report> {
  const { id, backups, keep } = spec;
  if (isDefaultId(id) || spec.name === defaultTenant)
    throw new TenantError('invalid', `${defaultTenant} cannot be erased; purge it instead`);
  const name = await nameOfId(context, id, spec.name);
  if (name === null) throw unknownId(id);
  if (name !== (spec.name ?? name))
    throw new TenantError('invalid', `the ID ${id} belongs to ${name}, not to ${spec.name}`);
  const customer = await findCustomer(context, name, id);
  await refusePossibleCopy(context, customer ?? { name, origin: id }, keep);
  if (customer === null) return eraseUnknown(context, { name, origin: id, backups });
  const holder = (await readAnyRecord(context, name))?.tenant;
  const erasure = await retryOnConflict(() => record(context, { ...customer, backups, keep }));
  const report = await erase(context, erasure);
  if (holder && originOf(holder).id !== customer.origin)
    report.warnings.push(
      `the tenant that is now named ${name} has another origin, so it was not erased`,
    );
  return report;
}

/**
 * A file does not record its tenant, so a tenant that was restored from one under the customer's name has another
 * origin, but may have the customer's data. Only the operator knows. Throws TenantError.
 */
async function refusePossibleCopy(
  context: ControlContext,
  { name, origin }: Customer,
  keep: readonly string[],
): Promise<void> {
  for (const { tenant } of await recordsNamed(context, name)) {
    const { id, may_be_copy } = originOf(tenant);
    if (!may_be_copy || id === origin || keep.includes(id) || tenant.state === 'purging') continue;
    const message = `nothing was erased, because the tenant ${name} with the origin ${id} was restored from a source that is not known to be its own, and may have this customer's data. If it does, erase ${id} first. Otherwise pass --keep ${id} ("keep": ["${id}"])`;
    throw new TenantError('exists', message, tenant);
  }
}

export const erasureReconciler: Reconciler = {
  ownerKeys: ({ subject }) => [erasureKey(subject)],
  async reconcile(context, { state, failures }) {
    const { purged, deleted_files, remaining, warnings } = await erase(
      context,
      parseRow(erasureSchema, state),
    );
    for (const warning of warnings) console.error(warning);
    const error = remaining.map(({ id, detail }) => `${id}: ${detail}`).join('; ');
    if (error) return { status: 'retry', error };
    // A backup that was in progress during a purge may still write its last part.
    if (purged.length + deleted_files + failures > 0)
      return { status: 'continue', atMs: dateMs() + firstRunDelayMs };
    return { status: 'done', writes: { put: [], drop: [state.key] } };
  },
};

const unknownId = (id: string) =>
  new TenantError(
    'not-found',
    `no tenant with the ID ${id} is known; if it was purged, for example before a disaster recovery, also pass its name`,
  );

const auditOf = ({ name, origin, backups }: Erasure) =>
  ['tenant-erase', name, { id: origin, ...(backups.length > 0 && { backups }) }] as const;

/** The backups are another deployment's. There is no job, because it could erase a new tenant that gets this ID. */
async function eraseUnknown(context: ControlContext, erasure: Erasure): Promise<Report> {
  const { name, origin, backups } = erasure;
  if (backups.length > 0)
    await commit(context, { unchanged: [], put: [], drop: [], audit: auditOf(erasure) });
  const found = await eraseBackups(context, erasure, async (id) =>
    id === origin ? 'unproven' : 'other',
  );
  const [failure] = found.remaining;
  if (failure) throw new StorageError(failure.detail);
  // A disaster recovery keeps a row for a tenant that it has skipped because of an earlier erasure.
  if (
    backups.length + found.unproven.length === 0 &&
    !(await readRow(context, tenantRestoreKey(origin)))
  )
    throw new TenantError('not-found', `no tenant or backup named ${name} has the ID ${origin}`);
  return { id: origin, name, pending: false, purged: [], ...found };
}

/** A repeated request replaces the job. Throws Conflict. */
async function record(context: ControlContext, wanted: Erasure): Promise<Erasure> {
  const key = erasureKey(wanted.origin);
  const row = await readRow(context, key);
  const before = row && parseRow(erasureSchema, row);
  const due = dueKey(jobTimeMs() + firstRunDelayMs, jobIds.erasure(wanted.origin));
  const backups = [...new Set([...(before?.backups ?? []), ...wanted.backups])];
  await commit(context, {
    unchanged: [[key, row?.modRevision ?? 0n]],
    put: [
      [key, JSON.stringify({ ...wanted, backups, due })],
      [due, ''],
    ],
    drop: before && before.due !== due ? [before.due, failureKey(before.due)] : [],
    audit: auditOf(wanted),
  });
  return { ...wanted, backups };
}

async function erase(context: ControlContext, erasure: Erasure): Promise<Report> {
  const { name, origin } = erasure;
  const report: Report = {
    id: origin,
    name,
    pending: true,
    purged: [],
    deleted_files: 0,
    remaining: [],
    unproven: [],
    warnings: [],
  };
  const remains = (id: string, detail: string) =>
    report.remaining.push({ kind: 'tenant', id, detail });
  try {
    if (isRunning(await readRestore(context)))
      remains(origin, 'a disaster recovery is running, and may restore further copies');
    const copies = await copiesOf(context, erasure);
    const errors = new Map<string, string>();
    // A purge that has begun has its own job.
    for (const { tenant } of copies.filter(({ tenant }) => tenant.state !== 'purging'))
      await purge(context, name, tenant.id).catch((error) =>
        errors.set(tenant.id, messageOf(error)),
      );
    const left = copies.length > 0 ? await copiesOf(context, erasure) : [];
    const leftIds = left.map(({ tenant }) => tenant.id);
    report.purged = copies.map(({ tenant }) => tenant.id).filter((id) => !leftIds.includes(id));
    for (const id of leftIds)
      remains(
        id,
        errors.get(id) ?? 'its purge has not reached all members or the backup destination yet',
      );
    // Such a tenant would be backed up again.
    if (left.some(({ tenant }) => tenant.state !== 'purging')) return report;
    const found = await eraseBackups(context, erasure, ownersInRegistry(context, erasure));
    const remaining = [...report.remaining, ...found.remaining];
    return { ...report, ...found, remaining, pending: remaining.length > 0 };
  } catch (error) {
    remains(origin, messageOf(error));
    return report;
  }
}

/** A group that is down leaves half of the time for the other copies and the backups. */
function purge(context: ControlContext, name: string, id: TenantId) {
  const deadline = startDeadline(
    Math.max(1, Math.floor(remainingMs(context.deadline) / 2)),
    steadyMs(),
  );
  return deleteTenant({ ...context, deadline }, name, { purge: true, id }, () => {});
}

/** Rethrows unexpected errors. */
function messageOf(error: unknown): string {
  if (error instanceof TenantError || error instanceof RegistryError) return error.message;
  throw error;
}
