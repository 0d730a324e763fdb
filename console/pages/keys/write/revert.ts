/** Reverts a folder to a revision. The service writes all changes in one revision, or none. */

import { isMetadataKey } from '../../../../client/adapters/metadata.ts';
import type { QuorateError, Reverted } from '../../../../client/index.ts';
import { displayName, keyName, nameOf, nameToBytes } from '../../../core/names.ts';
import { failureText } from '../../../core/outcome.ts';
import { currentView } from '../../../core/route.ts';
import { clientOf } from '../../../core/service.ts';
import { type Confirmation, confirmAction } from '../../../shared/confirm.tsx';
import { count, pluralize } from '../../../shared/text.ts';
import { notify, notifyError } from '../../../shared/toasts.tsx';
import { ownerOf } from '../state/metadata.ts';
import { deletionText, largeChangeKeys, revertLabel } from './button-labels.ts';
import { repairsAfterRevert } from './metadata.ts';
import { write } from './plan.ts';
import { stepsOf } from './steps.ts';

export interface Target {
  readonly tenant: string;
  readonly path: string;
  readonly at: number;
}

const requestOf = ({ path, at }: Target) =>
  ({
    ...(path === '' ? { start: '\0' } : { prefix: nameToBytes(path) }),
    at,
    timeout: '60s',
  }) as const;

/** Only the service knows which leases still exist, so every preview comes from its dry run. */
export const dryRun = (target: Target, signal?: AbortSignal): Promise<Reverted> =>
  clientOf(target.tenant).revert({ ...requestOf(target), dryRun: true, signal });

/**
 * Asks the user to confirm the result of a dry run, then reverts. Returns whether it wrote.
 * `undoneRevision` is the revision of an earlier revert that this call undoes.
 */
export async function revert(target: Target, undoneRevision?: number): Promise<boolean> {
  const { tenant } = target;
  const origin = currentView();
  const preview = await dryRun(target).catch((error) =>
    notifyError(error, 'Could not preview the revert'),
  );
  if (!preview) return false;
  if (preview.deleted + preview.restored === 0) {
    notify({ text: `Nothing to revert.${leaseNote(preview)}${moveNote(preview)}`, tenant });
    return false;
  }
  if (!(await confirmAction(confirmationOf(target, preview), origin))) return false;
  notify({ text: undoneRevision ? 'Undoing…' : 'Reverting…', tenant, isProgress: true });
  const fail = (text: string) => {
    notify({ text, tenant, isError: true });
    return false;
  };
  try {
    // If a lease has ended while the dialog was open, the revert would delete a key unannounced.
    const current = await dryRun(target).catch((error) =>
      notifyError(error, 'Nothing was written'),
    );
    if (!current) return false;
    if (current.deleted > preview.deleted) return fail(conflictText);
    const unchangedSince = undoneRevision ?? preview.revision;
    const result = await clientOf(tenant).revert({ ...requestOf(target), unchangedSince });
    const { last, problem } = await repairMetadata(target, result.revision);
    const undo = () => void revert({ ...target, at: result.revision - 1 }, last);
    const done = undoneRevision
      ? `Undone${result.leased > 0 ? ' in part' : ''}`
      : `Reverted to revision ${count(target.at)}`;
    const text = `${done}.${leaseNote(result)}${problem}`;
    notify({ text, tenant, isError: problem !== '', undo: undoneRevision ? undefined : undo });
    return true;
  } catch (error) {
    const isConflict = (error as QuorateError).code === 'precondition-failed';
    return fail(isConflict ? conflictText : failureText(error, 'The revert'));
  }
}

const conflictText = 'One of these keys changed in the meantime. Nothing was written.';

/** Returns the revision of the last write. The revert itself has succeeded, so this never throws. */
async function repairMetadata(target: Target, revision: number) {
  let last = revision;
  try {
    for (const step of stepsOf({ mutations: await repairsAfterRevert(target, revision) })) {
      const written = await write(target.tenant, step);
      if (written === null) throw new Error('one of the keys changed in the meantime');
      last = written;
    }
  } catch (error) {
    return { last, problem: ` Some keys may lack their metadata: ${(error as Error).message}` };
  }
  return { last, problem: '' };
}

export interface Effects {
  readonly deleted: number;
  readonly restored: number;
  /** What happens to the first keys. */
  readonly listed: ReadonlyMap<string, 'put' | 'delete'>;
  /** Whether `listed` has every key that changes. */
  readonly isComplete: boolean;
}

/** Counts a key and its companion as one. A dry run lists only its first keys, so large counts stay too high. */
export function effectsOf({ deleted, restored, keys = [] }: Reverted): Effects {
  const counts = { delete: deleted, put: restored };
  const listed = new Map<string, 'put' | 'delete'>();
  // A companion follows its key.
  for (const { type, key } of keys) {
    const name = typeof key === 'string' ? keyName(key) : nameOf(key);
    if (isMetadataKey(name)) {
      counts[type] -= 1;
      if (listed.has(ownerOf(name))) continue;
      counts.put += 1;
      listed.set(ownerOf(name), 'put');
    } else listed.set(name, type);
  }
  const isComplete = keys.length === deleted + restored;
  return { deleted: counts.delete, restored: counts.put, listed, isComplete };
}

function confirmationOf({ tenant, path, at }: Target, preview: Reverted): Confirmation {
  const { deleted, restored, listed } = effectsOf(preview);
  const keys = path ? `The keys under ${displayName(path)}` : 'All keys';
  const names = [...listed].flatMap(([name, type]) => (type === 'delete' ? name : []));
  const deletions = deleted > 0 ? ` ${deletionText(names, deleted)}` : '';
  return {
    action: revertLabel(deleted, restored),
    detail: `${keys} will be reverted to revision ${count(at)}.${deletions}${leaseNote(preview)}${moveNote(preview)}`,
    tenant,
    requiresName: deleted + restored >= largeChangeKeys ? 'in-production' : 'never',
  };
}

const moveNote = ({ warning }: Reverted): string => (warning ? ` Warning: ${warning}.` : '');

const leaseNote = ({ leased }: Reverted): string =>
  leased > 0
    ? ` The revert skips ${pluralize(leased, 'key with a lease', 'keys with leases')}.`
    : '';
