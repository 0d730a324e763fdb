/**
 * Creates a tenant with the keys that another one has, or had. Writes the record of the new tenant first,
 * and then copies (copy.ts).
 */

import { nodeList } from '../../api/cluster/node-list.ts';
import { defaultTenant, type TenantId } from '../../api/member.ts';
import { type ControlContext, readRow, retryOnConflict, tenantKey } from '../registry.ts';
import { retiredKey, type Tenant } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { checkNewName, insertRecord, newTenant } from './create.ts';
import { currentRecord } from './current.ts';
import { checkRestored, noSuchTenant, TenantError } from './errors.ts';
import { findOutage, namesOf } from './founders.ts';
import { finishCreation, type OperationResult, tryStep } from './steps.ts';

export interface CloneSpec {
  /** The name of the new tenant. */
  readonly as: string;
  readonly labels: Tenant['labels'];
  /** Finds the source's revision to copy. 0 is the newest. */
  revisionOf(source: TenantId): Promise<number>;
}

/** Throws TenantError. */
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
  const record = await retryOnConflict(async () => {
    const existing = await readRecord(context, tenantKey(as));
    // An earlier attempt of this request has started the copy.
    if (existing?.copy?.from === source.id && existing.copy.revision === revision) return existing;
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
      size: name === defaultTenant && nodeList(context.env) !== null ? undefined : source.size,
      regions: source.regions.length > 0 ? source.regions : undefined,
      jurisdiction: source.jurisdiction ?? undefined,
      labels,
      adopt: false,
    };
    const tenant = await newTenant(context, as, spec, retired !== null);
    const audit = ['tenant-clone', as, { id: tenant.id, from: name, revision }] as const;
    const copy = { from: source.id, revision, stream: null };
    return insertRecord(context, tenant, retired?.modRevision ?? 0n, audit, growsWithNodes, {
      copy,
    });
  });
  const progress = await tryStep(context, record, finishCreation);
  const outage = progress.isFinished ? null : await findOutage(context.env);
  if (outage === null) return progress;
  const warning = `${as} cannot be completed until ${namesOf(outage.down)} is back or replaced`;
  return { ...progress, tenant: { ...progress.tenant, warning } };
}
