/**
 * The one place where a tenant gets a name (consensus-rules.md 19). Routers keep using a predecessor's group
 * until that group refuses a request, so every predecessor has to be closed first.
 *
 * See src/control/tenants/README.md#terms for the terms predecessor, closed and retired.
 */

import { isCluster } from '../../group/env.ts';
import { withPartOfDeadline } from '../jobs/budget.ts';
import { Unfinished } from '../jobs/job.ts';
import {
  type ControlContext,
  type RegistryChange,
  readRow,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { requireStillDeleted } from '../rows/outdated.ts';
import {
  deletedKey,
  parseRecord,
  retiredKey,
  type Tenant,
  type TenantRecord,
} from '../rows/record.ts';
import { deletedRowsOf, isClosed, readRecord, writeRecord } from '../rows/records.ts';
import { asNotReady, TenantError } from './errors.ts';
import { learnClosed } from './names.ts';
import { closeGroup, finishPurge } from './steps.ts';

interface NameChange extends Partial<RegistryChange> {
  /** The record that has the name now. The caller has fenced or removed its group. */
  readonly holder?: TenantRecord | null;
}

/**
 * Writes `after` as the record of its name, in one transaction with the other changes. `before` is the record
 * that it overwrites or moves, if any. Throws TenantError, or Conflict if the name has changed hands meanwhile.
 */
export async function takeName(
  context: ControlContext,
  before: TenantRecord | null,
  after: Omit<TenantRecord, 'modRevision'>,
  { holder, unchanged = [], ...change }: NameChange = {},
): Promise<TenantRecord> {
  const { tenant } = after;
  const retiredRevision = await closePredecessors(context, tenant);
  return writeRecord(context, before ?? { tenant, due: null, modRevision: 0n }, after, {
    ...change,
    unchanged: [
      [tenantKey(tenant.name), holder?.modRevision ?? 0n],
      [retiredKey(tenant.name), retiredRevision],
      ...unchanged,
    ],
  });
}

/**
 * Closes the groups of the name's other deleted tenants. Call it early to fail before expensive work. Returns
 * the revision of `retired/{name}`, which each further deletion changes. Throws TenantError.
 */
export async function closePredecessors(
  context: ControlContext,
  { name, id }: Pick<Tenant, 'name' | 'id'>,
): Promise<bigint> {
  const retired = await readRow(context, retiredKey(name));
  if (retired === null) return 0n;
  for (const record of (await deletedRowsOf(context, name)).map(parseRecord)) {
    const { tenant } = record;
    if (tenant.name !== name || tenant.id === id) continue;
    if (!isClosed(record)) await retryOnConflict(() => closePredecessor(context, tenant));
    else if (tenant.state === 'deleted')
      await requireStillDeleted(context, record).catch(asNotReady);
    // Caching the closure spares this router's first request for the name a refusal.
    learnClosed(tenant.id);
  }
  return retired.modRevision;
}

async function closePredecessor(context: ControlContext, { name, id }: Tenant): Promise<void> {
  const record = await readRecord(context, deletedKey(id));
  if (record === null) return;
  try {
    await closeGroup(context, record).catch((error) => {
      if (!(error instanceof Unfinished && record.tenant.state === 'purging')) throw error;
      // A group without a quorum is closed once all its slots are wiped.
      return finishPurge(withPartOfDeadline(context), record);
    });
  } catch (error) {
    if (!(error instanceof Unfinished)) throw error;
    const nodes = isCluster(context.env) ? 'replace their nodes and ' : '';
    throw new TenantError(
      'not-ready',
      `the name ${name} is not free yet, because the deletion of an earlier tenant has not reached its members (${error.message}); retry when they are back, or if they are lost for good, ${nodes}purge it with DELETE /admin/tenants/${name}?purge=1&id=${id}`,
    );
  }
}
