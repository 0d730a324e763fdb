/**
 * Restores a tenant whose id or name is in use, if the operator has requested that or has emptied
 * the tenant. The backup is loaded into a successor, which then takes over the name
 * (tenants/replace.ts).
 */

import { isDefaultId } from '../../common/protocol/member.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { followSuccessors } from '../../group/successor.ts';
import { withOwnDeadline } from '../jobs/budget.ts';
import { Unfinished } from '../jobs/job.ts';
import { createObjectsInRegions } from '../members/slots.ts';
import { type ControlContext, tenantKey } from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import { deletedKey, envFor, originOf, retiredKey } from '../rows/record.ts';
import { readRecord, writeRecord } from '../rows/records.ts';
import type { Replacing, RestoreNote, Successor } from '../rows/tenant-restore.ts';
import { replaceableRecord } from '../tenants/current.ts';
import { TenantError } from '../tenants/errors.ts';
import { firstIdOf } from '../tenants/names.ts';
import { checkReplaceable, replaceTenant } from '../tenants/replace.ts';
import { finishChange, finishDeletion, tryStep } from '../tenants/steps.ts';
import { reserveSuccessor, successorOf } from '../tenants/successor.ts';
import { takeName } from '../tenants/take-name.ts';
import { isDeletedHere } from './eligibility.ts';
import {
  defaultRecord,
  historyOfEntry,
  isDeletedEntry,
  restoredRecord,
  restoredTenant,
} from './records.ts';
import { infoNote, joinNotes, lossNote } from './report.ts';
import { hasData, vacate } from './vacate.ts';

/** Outlasts the retries of a tenant's restore. */
const reservedMs = 3_600_000;

/**
 * The restored data accepts the certificates that it accepted before, not those of a tenant that
 * has taken its name.
 */
const originOfEntry = (entry: BackupEntry) => originOf(entry.record?.tenant ?? entry);

/** Throws TenantError, Unfinished or MemberUnreachableError. */
export async function chooseSuccessor(
  context: ControlContext,
  entry: BackupEntry,
): Promise<Successor> {
  const { env } = context;
  const { name, id } = entry;
  const holder = isDeletedEntry(entry) ? null : await replaceableRecord(context, name);
  if (holder !== null) await checkReplaceable(context, holder);
  const saved = entry.record ?? holder ?? defaultRecord(env, name, id, dateMs());
  const settings = restoredTenant(env, saved);
  const origin = originOfEntry(entry);
  const tenant = {
    ...successorOf(holder?.tenant ?? settings, settings),
    origin,
    ...historyOfEntry(entry),
  };
  // API tokens name the id, so the tenant keeps it if that is free. A first id has to lead clients to the holder.
  const regionalContext = { ...context, env: envFor(env, tenant) };
  const mayKeepId =
    id !== firstIdOf(name) && id !== holder?.tenant.id && !(await isDeletedHere(context, id));
  const keepsId =
    mayKeepId &&
    !(await hasData(regionalContext, id)) &&
    (await vacate(regionalContext, id, async () => {})) === 'vacant';
  return { tenant: keepsId ? { ...tenant, id } : tenant, replaces: holder?.tenant.id ?? null };
}

/** Has to be called in each step that sends frames, because a successor that is left alone is purged. */
export async function reserve(context: ControlContext, { tenant }: Successor): Promise<void> {
  await reserveSuccessor(context, tenant, reservedMs);
  if (tenant.regions.length > 0)
    await createObjectsInRegions({ ...context, env: envFor(context.env, tenant) }, tenant.id);
}

/**
 * Gives the successor the name, and returns the note for the report. It is idempotent. Throws
 * TenantError or Unfinished.
 */
export async function takeOver(
  context: ControlContext,
  state: Replacing,
  ifEmpty: boolean,
): Promise<RestoreNote | undefined> {
  const { entry, tokens } = state;
  const { tenant, replaces } = state.successor;
  let replaced: RestoreNote | undefined;
  if (replaces === null) await takeFreeName(context, state);
  else {
    const spec = { replaces, successor: tenant.id, ifEmpty, reason: 'restore' } as const;
    const { tenant: holder } = await replaceTenant(context, entry.name, spec);
    if (holder.id !== tenant.id)
      throw new Unfinished('the tenant in its place could not be closed yet');
    const predecessor = await readRecord(withOwnDeadline(context), deletedKey(replaces));
    if (predecessor?.tenant.state === 'deleted')
      replaced = infoNote(
        `the data that it replaced is kept as the deleted tenant ${replaces} until ${predecessor.tenant.purge_at}`,
      );
  }
  // A token names the id in the backup, and routers follow that id's successors.
  const keepsTokens =
    tokens === 0 ||
    [tenant.id, replaces].includes(entry.id) ||
    isDefaultId(entry.id) ||
    (await followSuccessors(context.env, entry.id)) === tenant.id;
  return joinNotes(
    replaced,
    !keepsTokens && lossNote('it has a new ID, so its API tokens have to be reissued'),
  );
}

/** The name is free, or the tenant is restored as a deleted one and needs none. */
async function takeFreeName(context: ControlContext, { entry, successor }: Replacing) {
  const { name } = entry;
  const { id } = successor.tenant;
  const isDeleted = isDeletedEntry(entry);
  const holder = isDeleted ? null : await readRecord(context, tenantKey(name));
  if (holder?.tenant.id === id) return;
  if (holder !== null) throw new TenantError('exists', `${name} was created during the restore`);
  const reserved = await readRecord(context, deletedKey(id));
  if (reserved?.tenant.state !== 'deleted')
    throw new TenantError('not-found', 'the restored data was purged before it got its name');
  const saved = entry.record ?? defaultRecord(context.env, name, id, dateMs());
  const tenant = { ...saved.tenant, ...historyOfEntry(entry), id, origin: originOfEntry(entry) };
  const record = restoredRecord(context.env, { ...saved, tenant });
  const written = isDeleted
    ? await writeRecord(context, reserved, record)
    : await takeName(context, reserved, record, { put: [[retiredKey(name), '']] });
  await tryStep(context, written, isDeleted ? finishDeletion : finishChange);
}
