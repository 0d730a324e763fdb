/** Reverts a folder to a revision. The service writes all changes in one revision, or none. */

import { isMetadataKey } from '../../../../client/adapters/metadata.ts';
import type { QuorateError, Reverted } from '../../../../client/index.ts';
import { displayName, keyName, nameToBytes } from '../../../core/names.ts';
import { currentView } from '../../../core/route.ts';
import { clientOf } from '../../../core/service.ts';
import { type Confirmation, confirmAction } from '../../../shared/confirm.tsx';
import { count, pluralize } from '../../../shared/text.ts';
import { notify, notifyError } from '../../../shared/toasts.tsx';
import { ownerOf } from '../state/metadata.ts';
import { largeChangeKeys, revertLabel } from './button-labels.ts';
import { repairsAfterRevert } from './metadata.ts';
import { write } from './plan.ts';
import { stepsOf } from './steps.ts';

interface Target {
  readonly tenant: string;
  readonly path: string;
  readonly at: number;
}

const timeout = '60s';

/**
 * Asks the user to confirm the result of a dry run, then reverts. Returns whether it wrote.
 * `undoneRevision` is the revision of an earlier revert that this call undoes.
 */
export async function revert(target: Target, undoneRevision?: number): Promise<boolean> {
  const { tenant } = target;
  const origin = currentView();
  const client = clientOf(tenant);
  const range = target.path === '' ? { start: '\0' } : { prefix: nameToBytes(target.path) };
  const request = { ...range, at: target.at, timeout } as const;
  const preview = await client
    .revert({ ...request, dryRun: true })
    .catch((error) => notifyError(error, 'Could not preview the revert'));
  if (!preview) return false;
  if (preview.deleted + preview.restored === 0) {
    notify({ text: `Nothing to revert.${leaseNote(preview)}${moveNote(preview)}`, tenant });
    return false;
  }
  if (!(await confirmAction(confirmationOf(target, preview), origin))) return false;
  notify({ text: undoneRevision ? 'Undoing…' : 'Reverting…', tenant, isProgress: true });
  try {
    const unchangedSince = undoneRevision ?? preview.revision;
    const result = await client.revert({ ...request, unchangedSince });
    const { last, problem } = await repairMetadata(target, result.revision);
    const undo = () => void revert({ ...target, at: result.revision - 1 }, last);
    const text = `Reverted to revision ${count(target.at)}.${leaseNote(result)}${problem}`;
    const isError = problem !== '';
    notify(
      undoneRevision
        ? { text: `Undone.${problem}`, tenant, isError }
        : { text, tenant, isError, undo },
    );
    return true;
  } catch (error) {
    const { code, outcome, message } = error as QuorateError;
    const text =
      code === 'precondition-failed'
        ? 'One of these keys changed in the meantime. Nothing was written.'
        : `${outcome === 'unknown' ? 'The revert may or may not have succeeded' : 'The revert failed'}: ${message}`;
    notify({ text, tenant, isError: true });
    return false;
  }
}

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

/** Counts a key and its companion as one. A dry run lists only its first keys, so large counts stay too high. */
function countsOf({ deleted, restored, keys = [] }: Reverted) {
  const counts = { delete: deleted, put: restored };
  const names = new Set(keys.map(({ key }) => (typeof key === 'string' ? keyName(key) : key)));
  for (const { type, key } of keys)
    if (typeof key === 'string' && isMetadataKey(key)) {
      counts[type] -= 1;
      if (!names.has(ownerOf(key))) counts.put += 1;
    }
  return { deleted: counts.delete, restored: counts.put };
}

function confirmationOf({ tenant, path, at }: Target, preview: Reverted): Confirmation {
  const { deleted, restored } = countsOf(preview);
  const keys = path ? `The keys under ${displayName(path)}` : 'All keys';
  const deletions = deleted > 0 ? ' Keys that did not exist then will be deleted.' : '';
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
