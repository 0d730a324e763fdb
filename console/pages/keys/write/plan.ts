/**
 * A set of changes that the user reviews before they are written. A change applies only if its key
 * is unchanged since it was read, and each transaction is atomic.
 */
import type { Operation } from '../../../../client/index.ts';
import { displayName, nameToBytes } from '../../../core/names.ts';
import { clientOf, type RequestError } from '../../../core/service.ts';
import { confirmAction, productionName } from '../../../shared/confirm.tsx';
import { pluralize } from '../../../shared/text.ts';
import { notify } from '../../../shared/toasts.tsx';
import { itemOf } from '../state/wire.ts';
import { largeChangeKeys, writeLabel } from './button-labels.ts';
import { writeLarge } from './large-txn.ts';
import { withCompanions } from './metadata.ts';
import { type Changes, leaseAfter, type Mutation, partsOf, smallMax, stepsOf } from './steps.ts';

export interface Plan extends Changes {
  /** The heading, such as "Copy flags/ to tests/". */
  readonly title: string;
  /** The success message, such as "Copied". */
  readonly done: string;
  /** Whether the plan reverses the last one. */
  readonly isUndo?: boolean;
  /** The folder to select afterwards. */
  readonly target?: string;
  /** Sentences for the preview, such as which keys are left out. */
  readonly notes?: readonly string[];
}

const namesShownMax = 5;

/**
 * Returns whether the whole plan was written. The notification offers to undo whatever was written.
 */
export async function executePlan(
  tenant: string,
  plan: Plan,
  onProgress?: (written: number) => void,
): Promise<boolean> {
  const { isUndo = false } = plan;
  if (!(await confirmWrite(tenant, plan.mutations, isUndo))) return false;
  const inverses: Mutation[] = [];
  let steps: Mutation[][] = [];
  let last = 0;
  const run = () => {
    const mutations = inverses.toReversed();
    const seenAt = steps.length === 1 ? { seenAt: last } : {};
    void executePlan(tenant, { title: 'Undo', done: 'Undone', isUndo: true, mutations, ...seenAt });
  };
  const undo = { tenant, page: 'keys', run };
  try {
    // A plan with `seenAt` was made from a list, which includes the companions.
    const mutations = plan.seenAt ? plan.mutations : await withCompanions(tenant, plan.mutations);
    steps = stepsOf({ ...plan, mutations });
    for (const step of steps) {
      const revision = await write(tenant, step, plan.seenAt);
      if (revision === null) {
        const progress =
          inverses.length === 0
            ? 'Nothing was written.'
            : `${pluralize(inverses.length, 'change was', 'changes were')} already written.`;
        const text = `One of these keys changed in the meantime. ${progress}`;
        notify({ text, isError: true, undo: inverses.length > 0 ? undo : undefined });
        return false;
      }
      last = revision;
      inverses.push(...step.map((mutation) => inverseOf(mutation, revision)));
      onProgress?.(inverses.length);
    }
  } catch (error) {
    const { outcome, message } = error as RequestError & { outcome?: string };
    const text =
      outcome === 'unknown'
        ? `The write may or may not have succeeded: ${message}`
        : `${inverses.length > 0 ? `The write failed after ${pluralize(inverses.length, 'change')}` : 'The write failed'}: ${message}`;
    notify({ text, isError: true, undo: inverses.length > 0 ? undo : undefined });
    return false;
  }
  notify({ text: `${plan.done}.`, undo: isUndo ? undefined : undo });
  return true;
}

/** Deletions need a confirmation, and so do large changes in a production tenant. */
async function confirmWrite(
  tenant: string,
  mutations: readonly Mutation[],
  isUndo: boolean,
): Promise<boolean> {
  const deleted = mutations.filter(({ after }) => after === null);
  const nameToType =
    mutations.length >= largeChangeKeys && !isUndo ? await productionName(tenant) : undefined;
  if (deleted.length === 0 && !nameToType) return true;
  const names = deleted.slice(0, namesShownMax).map(({ name }) => displayName(name));
  const more = deleted.length - names.length;
  const detail =
    deleted.length === 0
      ? `This changes ${pluralize(mutations.length, 'key')} in ${tenant}.`
      : `This deletes ${names.join(', ')}${more > 0 ? ` and ${pluralize(more, 'more key')}` : ''}.`;
  return confirmAction({ action: writeLabel(mutations), detail, nameToType });
}

/** Returns the new revision, or null if one of the keys has changed. */
export async function write(
  tenant: string,
  step: readonly Mutation[],
  seenAt = 0,
): Promise<number | null> {
  const mutations = step.flatMap(partsOf);
  if (mutations.length > smallMax) return writeLarge(tenant, mutations, seenAt);
  const client = clientOf(tenant);
  const { succeeded, revision } = await client.txn({
    compare: mutations.map(({ name, before, replaces = 0 }) => ({
      key: nameToBytes(name),
      target: 'mod_revision',
      value: before?.revision ?? replaces,
    })),
    // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
    then: mutations.flatMap((mutation) => mutation.attributes?.write() ?? operationOf(mutation)),
  });
  return succeeded ? revision : null;
}

function operationOf(mutation: Mutation): Operation {
  const { name, before, after } = mutation;
  if (!after) return { type: 'delete', key: nameToBytes(name) };
  const id = leaseAfter(mutation) ?? undefined;
  const lease = id && id === before?.lease ? 'keep' : id;
  return { type: 'put', key: nameToBytes(name), value: after, lease };
}

function inverseOf(mutation: Mutation, revision: number): Mutation {
  const { name, before, after, attributes, companion } = mutation;
  const written = after && { ...itemOf(name, after, revision), lease: leaseAfter(mutation) };
  return {
    name,
    before: written,
    after: before?.bytes ?? null,
    lease: before?.lease ?? null,
    ...(companion && { companion: inverseOf(companion, revision) }),
    ...(attributes && { attributes: { note: '', write: attributes.undo, undo: attributes.write } }),
  };
}
