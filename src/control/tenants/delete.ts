/**
 * Deletes a tenant. Its name can be taken again once its group is closed (take-name.ts). Its data is wiped
 * when it can no longer be undeleted, or at once if the caller purges it.
 *
 * The name `default` is never free: it passes to an empty tenant.
 *
 * See src/control/tenants/README.md#terms for the terms holder, closed and retired.
 */

import { defaultTenant } from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import { parseEach } from '../parse-row.ts';
import {
  type ControlContext,
  RegistryConflict,
  readRow,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { readAnyRecord } from '../rows/implicit.ts';
import {
  deletedKey,
  isPartial,
  parseRecord,
  retiredKey,
  type Tenant,
  type TenantRecord,
  usageKey,
} from '../rows/record.ts';
import { deletedRowsOf, dropRecord, readRecord, writeRecord } from '../rows/records.ts';
import { isPlaceholder, writesForDeletion } from '../rows/tenant-restore.ts';
import type { Precondition } from './change.ts';
import { currentRecord } from './current.ts';
import { asDeleted } from './deleted.ts';
import { emptyTenant } from './empty.ts';
import {
  checkNotBeingReplaced,
  noSuchTenant,
  TenantError,
  unsupportedTenantReason,
} from './errors.ts';
import { asIfCreated, mayBeCreated } from './missed.ts';
import { learnClosed } from './names.ts';
import { checkReplaced } from './replace.ts';
import { beginPurge, finishDeletion, finishPurge, type OperationResult, tryStep } from './steps.ts';

/**
 * Deletes or purges the name's holder. `id` selects one of the tenants that have had the name, to purge it.
 * Throws TenantError.
 */
export async function deleteTenant(
  context: ControlContext,
  name: string,
  { purge, id }: { readonly purge: boolean; readonly id: string | null },
  check: Precondition,
): Promise<OperationResult> {
  if (id !== null && !purge) throw new TenantError('invalid', 'id: requires purge=1');
  if (
    name === defaultTenant &&
    (id === null || (await currentRecord(context, name))?.tenant.id === id)
  )
    return deleteDefault(context, purge, id, check);
  const deleted = await retryOnConflict(async () => {
    // A purge also accepts an implicit tenant, which cannot be adopted first if its members are lost.
    const holder = await (purge
      ? readAnyRecord(context, name)
      : readRecord(context, tenantKey(name)));
    const isHolder = id === null || holder?.tenant.id === id;
    const record = isHolder ? holder : await readRecord(context, deletedKey(id));
    if (record?.tenant.name !== name) throw noSuchTenant(context.env, name);
    check(record.tenant);
    if (!isHolder) return beginPurge(context, record, true);
    checkNotBeingReplaced(record);
    if (name === defaultTenant) throw new RegistryConflict();
    // A restore can leave the record of a tenant whose jurisdiction does not exist here.
    if (isPlaceholder(record) && unsupportedTenantReason(context.env, record.tenant)) {
      const audit = ['tenant-purge', name, { id: record.tenant.id }] as const;
      await dropRecord(context, record, { ...(await writesForDeletion(context, record)), audit });
      return { tenant: { ...record.tenant, state: 'purging' }, isFinished: true } as const;
    }
    const kept = (await mayBeCreated(context, record)) ? asIfCreated(record) : record;
    const days = purge || isPartial(kept) ? 0 : configOf(context.env).keepDeletedDays;
    return releaseName(context, kept, days);
  });
  if ('isFinished' in deleted) return deleted;
  return tryStep(
    context,
    deleted,
    deleted.tenant.state === 'deleted' ? finishDeletion : finishPurge,
  );
}

/**
 * The deleted tenants that have had the name, except for `id`. Call this before a deletion, so that a failure
 * changes nothing.
 */
export async function otherDeleted(
  context: ControlContext,
  name: string,
  id: string | null,
): Promise<Tenant[]> {
  const retired = await readRow(context, retiredKey(name));
  // Each deletion rewrites `retired/{name}`. If that row shows no other deletion, no scan is needed.
  if (retired === null || (id === name && retired.createRevision === retired.modRevision))
    return [];
  return parseEach(await deletedRowsOf(context, name), parseRecord)
    .valid.map(({ tenant }) => tenant)
    .filter((tenant) => tenant.name === name && tenant.id !== id);
}

async function deleteDefault(
  context: ControlContext,
  purge: boolean,
  id: string | null,
  check: Precondition,
): Promise<OperationResult> {
  const spec = { reason: purge ? 'purge' : 'delete', id: id ?? undefined } as const;
  const progress = await emptyTenant(context, defaultTenant, spec, check);
  const { tenant, replaces, isFinished } = checkReplaced(progress, progress.replaces);
  const predecessor = await readRecord(context, deletedKey(replaces)).catch(
    () => 'unknown' as const,
  );
  if (predecessor !== null && predecessor !== 'unknown')
    return {
      tenant: predecessor.tenant,
      isFinished: isFinished && predecessor.tenant.state === 'deleted',
    };
  const { replaced: _, ...settings } = tenant;
  const state = purge || predecessor === null ? 'purging' : 'deleted';
  const deleted = { ...settings, id: replaces, state, replaced_by: tenant.id } as const;
  return { tenant: deleted, isFinished: predecessor === null };
}

/** Records the tenant as deleted, which frees and retires its name. Its data is kept for `days` days. */
async function releaseName(
  context: ControlContext,
  record: TenantRecord,
  days: number,
): Promise<TenantRecord> {
  const { tenant } = record;
  const deleted = await asDeleted(context, record, days);
  const { unchanged, put } = await writesForDeletion(context, record);
  const written = await writeRecord(context, record, deleted, {
    unchanged,
    put: [[retiredKey(tenant.name), ''], ...put],
    drop: [usageKey(tenant.name)],
    audit: [days > 0 ? 'tenant-delete' : 'tenant-purge', tenant.name, { id: tenant.id }],
  });
  // This router forgets the ID, or its first request for the name's next tenant would go to the deleted
  // group and be refused.
  learnClosed(tenant.id);
  return written;
}
