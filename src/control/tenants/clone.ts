/**
 * Creates a tenant with the keys that another one has, or had. Writes the record of the new tenant first,
 * and then copies (copy.ts).
 *
 * See src/control/tenants/README.md#terms for the term predecessor.
 */

import type { TenantId } from '../../common/protocol/member.ts';
import { hasImposedSize } from '../members/region-placer.ts';
import { type ControlContext, readRow, retryOnConflict, tenantKey } from '../registry.ts';
import { retiredKey, type Tenant } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { checkNewName, insertRecord, tenantForFreeName } from './create.ts';
import { currentRecord } from './current.ts';
import { checkRestored, noSuchTenant, TenantError } from './errors.ts';
import { findOutage, namesOf } from './founders.ts';
import { resumeCreation } from './missed.ts';
import { concludeInOutage, prepareInOutage, withMissingMembers } from './outage.ts';
import { finishCreation, type OperationResult, tryStep } from './steps.ts';
import { closePredecessors } from './take-name.ts';

export interface CloneSpec {
  /** The name of the new tenant. */
  readonly as: string;
  readonly labels: Tenant['labels'];
  /** Finds the source's revision to copy. 0 is the newest. */
  revisionOf(source: TenantId): Promise<number>;
}

/** Clones the tenant `name`. Repeating the call continues an unfinished clone. Throws TenantError. */
export async function cloneTenant(
  context: ControlContext,
  name: string,
  { as, labels, revisionOf }: CloneSpec,
): Promise<OperationResult> {
  checkNewName(as);
  const original = await currentRecord(context, name);
  if (original === null) throw noSuchTenant(context.env, name);
  await checkRestored(context, original);
  const { tenant: source, growsWithNodes } = original;
  if (source.state === 'creating') throw new TenantError('not-ready', `${name} is being created`);
  const revision = await revisionOf(source.id);
  const { record, outage, isRetired, existed } = await retryOnConflict(async () => {
    const existing = await readRecord(context, tenantKey(as));
    // An earlier attempt of this request has started the copy.
    if (existing?.copy?.from === source.id && existing.copy.revision === revision)
      return { record: existing, outage: null, isRetired: true, existed: true };
    if (existing !== null)
      throw new TenantError(
        'exists',
        `${as} already exists; choose a different name for the clone`,
        existing.tenant,
      );
    const retired = await readRow(context, retiredKey(as));
    const spec = {
      ...source,
      // On a cluster, the size of `default` is the number of nodes.
      size: hasImposedSize(context.env, name) ? undefined : source.size,
      regions: source.regions.length > 0 ? source.regions : undefined,
      jurisdiction: source.jurisdiction ?? undefined,
      labels,
      adopt: false,
    };
    const [outage, isRetired] = [await findOutage(context.env), retired !== null];
    const tenant = await tenantForFreeName(context, as, spec, isRetired, outage);
    // The name's predecessors are closed first, because that may refuse the request, and choosing the founder
    // (founders.ts) leaves tombstones behind.
    if (outage) await closePredecessors(context, tenant);
    const founding =
      outage && (await prepareInOutage(context, tenant, outage, isRetired, 'snapshot'));
    const audit = ['tenant-clone', as, { id: tenant.id, from: name, revision }] as const;
    const copy = { from: source.id, revision, founders: founding?.founders, stream: null };
    const start = { copy, placement: founding?.placement };
    const retiredRevision = retired?.modRevision ?? 0n;
    const record = await insertRecord(
      context,
      tenant,
      retiredRevision,
      audit,
      growsWithNodes,
      start,
    );
    return { record, outage, isRetired };
  });
  const progress = await tryStep(context, record, existed ? resumeCreation : finishCreation);
  if (outage && progress.isFinished) {
    await concludeInOutage(context, progress.tenant, outage, isRetired);
    return { ...progress, tenant: await withMissingMembers(context, progress.tenant, outage) };
  }
  // A copy that began while all nodes were up cannot finish without them, so the caller is warned of an outage.
  const since = progress.isFinished || record.copy?.founders ? null : await findOutage(context.env);
  if (since === null) return progress;
  const warning = `${as} cannot be completed until ${namesOf(since.down)} is back or replaced`;
  return { ...progress, tenant: { ...progress.tenant, warning } };
}
