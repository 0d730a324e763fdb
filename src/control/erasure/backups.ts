/** Deletes a customer's backups, and lists those of its name whose owner is unknown. Deletion markers stay. */

import { type Files, reasonOf, StorageError } from '../../backup/files.ts';
import { type Backup, folderOf, listForName, ownerOf, parseListing } from '../../backup/saved.ts';
import { jurisdictionOf } from '../../common/placement/jurisdiction.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import type { Admin } from '../../common/protocol/responses/admin.ts';
import { remainingMs, TimeIsUp, withTimeout } from '../../group/deadline.ts';
import { readSavedGroups, recordedGroups } from '../backups/groups.ts';
import { destinationsToRead, listWithin } from '../backups/storage.ts';
import type { ControlContext } from '../registry.ts';
import { readFormerId } from '../rows/former-id.ts';
import { type Customer, originOfId } from './customer.ts';

export type BackupReport = Pick<
  Admin['erasure'],
  'deleted_files' | 'remaining' | 'unproven' | 'warnings'
>;

export interface Erasure extends Customer {
  /** The IDs of unproven backups that the caller has attributed to the customer. */
  readonly backups: readonly string[];
  /** The origins of possible copies that the caller has attributed to other customers. */
  readonly keep?: readonly string[];
}

type Owner = 'customer' | 'other' | 'unproven';
type FindOwner = (tenant: TenantId, group: string | undefined) => Promise<Owner>;

const filesPerBatch = 100;
/** A bucket that refuses this many deletes in a row probably refuses all newer ones too. */
const refusalsMax = 3;

export function ownersInRegistry(
  context: ControlContext,
  { name, origin, keep }: Erasure,
): FindOwner {
  return async (id, group) => {
    const known = id === origin ? origin : await originOfId(context, name, id);
    if (known === null) return 'unproven';
    if (known !== origin) {
      const mayBeCopy = (await readFormerId(context, id))?.origin.may_be_copy;
      return mayBeCopy && !keep?.includes(known) ? 'unproven' : 'other';
    }
    if (id !== name) return 'customer';
    const { saved } = await readSavedGroups(context, name);
    const groups = [...(saved?.groups ?? []), ...(await recordedGroups(context, name))];
    return group !== undefined && groups.includes(group) ? 'customer' : 'unproven';
  };
}

/** Reports the failures of a destination. Throws only RegistryError. */
export async function eraseBackups(
  context: ControlContext,
  erasure: Erasure,
  findOwner: FindOwner,
): Promise<BackupReport> {
  const report: BackupReport = { deleted_files: 0, remaining: [], unproven: [], warnings: [] };
  const { name, origin } = erasure;
  for (const destination of destinationsToRead(context.env, [jurisdictionOf(origin)])) {
    try {
      const files = destination.open();
      const listing = await listWithin(remainingMs(context.deadline) / 2, () =>
        listForName(files, name),
      );
      for (const [id, backups] of Map.groupBy(parseListing(listing).reverse(), seriesOf)) {
        const [first, last] = [backups[0], backups.at(-1)] as [Backup, Backup];
        const owner = await findOwner(ownerOf(first.name)?.id as TenantId, first.group);
        if (owner === 'other') continue;
        if (owner === 'unproven' && !erasure.backups.includes(id)) {
          report.unproven.push({
            id,
            first_at: timeOf(first),
            last_at: timeOf(last),
            backup: last.name,
          });
          continue;
        }
        const { count, detail } = await removeAll(context, files, backups);
        report.deleted_files += count;
        if (detail) report.remaining.push({ kind: 'backups', id, detail });
      }
      if (files.keepsVersions)
        report.warnings.push(
          `${destination.label} has versioning or Object Lock, so it keeps the deleted backups of ${name} as noncurrent versions; remove them with a lifecycle rule`,
        );
    } catch (error) {
      if (!(error instanceof StorageError)) throw error;
      report.remaining.push({
        kind: 'backups',
        id: folderOf({ name, id: origin }),
        detail: error.message,
      });
    }
  }
  return report;
}

/** The ID of one group's backups in one directory. */
const seriesOf = ({ name, group = '' }: Backup) => `${name.split('/')[0]}.g${group}`;
const timeOf = ({ atMs }: Backup) => new Date(atMs).toISOString();

/** `backups` is oldest first, the order in which retention locks expire. `detail` is set if files remain. */
async function removeAll({ deadline }: ControlContext, files: Files, backups: readonly Backup[]) {
  // The last part goes first, so a half-deleted backup never looks finished.
  const names = backups.flatMap(({ parts, marks = [] }) => [...parts.toReversed(), ...marks]);
  let [count, refusals, size] = [0, 0, filesPerBatch];
  let detail: string | undefined;
  for (let at = 0; at < names.length && refusals < refusalsMax;) {
    const batch = names.slice(at, at + size);
    try {
      await withTimeout(remainingMs(deadline), () => files.remove(batch));
      count += batch.length;
      refusals = 0;
    } catch (error) {
      if (error instanceof TimeIsUp) return { count, detail: 'deleting the files timed out' };
      // One locked file fails its whole batch.
      size = 1;
      if (batch.length > 1) continue;
      detail ??= reasonOf(error);
      refusals += 1;
    }
    at += batch.length;
  }
  return { count, detail };
}
