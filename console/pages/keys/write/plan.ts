/**
 * A set of changes that the user reviews before they are written. A change applies only if its key
 * is unchanged since it was read, and each transaction is atomic.
 */

import type { Operation } from '../../../../client/index.ts';
import { displayName, nameToBytes } from '../../../core/names.ts';
import { currentView } from '../../../core/route.ts';
import { clientOf, type RequestError } from '../../../core/service.ts';
import { confirmAction, mayBeProduction } from '../../../shared/confirm.tsx';
import { count, pluralize } from '../../../shared/text.ts';
import { notify } from '../../../shared/toasts.tsx';
import { isSameValue, itemOf } from '../state/wire.ts';
import { largeChangeKeys, writeLabel } from './button-labels.ts';
import { writeLarge } from './large-txn.ts';
import { read, withCompanions } from './metadata.ts';
import { type Changes, leaseAfter, type Mutation, partsOf, smallMax, stepsOf } from './steps.ts';

export interface Plan extends Changes {
  /** The heading, such as "Copy flags/ to tests/". */
  readonly title: string;
  /** The success message, such as "Copied", or a function of the number of written changes. */
  readonly done: string | ((changes: number) => string);
  /** Whether the plan reverses the last one. */
  readonly isUndo?: boolean;
  /** Whether the user has staged the changes one by one, possibly long ago. */
  readonly isStaged?: boolean;
  /** The folder to select afterwards. */
  readonly target?: string;
  /** Sentences for the preview, such as which keys are left out. */
  readonly notes?: readonly string[];
}

const namesShownMax = 5;
/** A few values show that a tenant was replaced, and reading all of a large plan again would be slow. */
const valuesComparedMax = 10;

/**
 * Returns whether the whole plan was written. The notification offers to undo whatever was written.
 */
export async function executePlan(tenant: string, plan: Plan): Promise<boolean> {
  const { isUndo = false } = plan;
  if (!(await confirmWrite(tenant, plan.mutations, isUndo))) return false;
  const inverses: Mutation[] = [];
  let steps: Mutation[][] = [];
  let last = 0;
  const undo = () => {
    const mutations = inverses.toReversed();
    const seenAt = steps.length === 1 ? { seenAt: last } : {};
    void executePlan(tenant, { title: 'Undo', done: 'Undone', isUndo: true, mutations, ...seenAt });
  };
  const fail = (text: string) => {
    notify({ text, tenant, isError: true, undo: inverses.length > 0 ? undo : undefined });
    return false;
  };
  try {
    const changed = await firstChanged(tenant, plan);
    if (changed)
      return fail(
        plan.isStaged
          ? `${displayName(changed.name)} has changed since you edited it. Nothing was written.`
          : conflictText([], 0),
      );
    // A plan with `seenAt` was made from a list, which includes the companions.
    const mutations = plan.seenAt ? plan.mutations : await withCompanions(tenant, plan.mutations);
    steps = stepsOf({ ...plan, mutations });
    for (const step of steps) {
      if (isUndo || steps.length > 1) {
        const progress = `${count(inverses.length)} of ${pluralize(mutations.length, 'change')}`;
        notify({
          text: `${isUndo ? 'Undoing' : 'Writing'}… ${progress}`,
          tenant,
          isProgress: true,
        });
      }
      const revision = await write(tenant, step, plan.seenAt);
      if (revision === null) return fail(conflictText(step, inverses.length));
      last = revision;
      inverses.push(...step.map((mutation) => inverseOf(mutation, revision)));
    }
  } catch (error) {
    const { outcome, message } = error as RequestError & { outcome?: string };
    const text =
      outcome === 'unknown'
        ? `The write may or may not have succeeded: ${message}`
        : `${inverses.length > 0 ? `The write failed after ${pluralize(inverses.length, 'change')}` : 'The write failed'}: ${message}`;
    return fail(text);
  }
  const done = typeof plan.done === 'string' ? plan.done : plan.done(inverses.length);
  notify({ text: `${done}.`, tenant, undo: isUndo ? undefined : undo });
  return true;
}

/** Compares the values, because a tenant's replacement can have other values at the same revisions. */
async function firstChanged(tenant: string, { mutations, isStaged }: Plan) {
  const existing = mutations.flatMap(({ before }) => before ?? []);
  const seen = isStaged ? existing : existing.slice(0, valuesComparedMax);
  if (seen.length === 0) return undefined;
  const current = await read(
    tenant,
    seen.map(({ name }) => name),
  );
  return seen.find((item, index) => !current[index] || !isSameValue(item, current[index]));
}

function conflictText([first, ...others]: readonly Mutation[], written: number): string {
  const cause =
    first && !first.before && others.length === 0
      ? `${displayName(first.name)} already exists.`
      : 'One of these keys changed in the meantime.';
  if (written === 0) return `${cause} Nothing was written.`;
  return `${cause} ${pluralize(written, 'change was', 'changes were')} already written.`;
}

/** Deletions need a confirmation, and so do large changes in a production tenant. */
async function confirmWrite(
  tenant: string,
  mutations: readonly Mutation[],
  isUndo: boolean,
): Promise<boolean> {
  const deleted = mutations.filter(({ after }) => after === null);
  const isLarge = mutations.length >= largeChangeKeys && !isUndo;
  const origin = currentView();
  if (deleted.length === 0 && !(isLarge && (await mayBeProduction(tenant)))) return true;
  const names = deleted.slice(0, namesShownMax).map(({ name }) => displayName(name));
  const more = deleted.length - names.length;
  const detail =
    deleted.length === 0
      ? `This changes ${pluralize(mutations.length, 'key')} in ${tenant}.`
      : `This deletes ${names.join(', ')}${more > 0 ? ` and ${pluralize(more, 'more key')}` : ''}.`;
  const requiresName = isLarge ? 'in-production' : 'never';
  return confirmAction({ action: writeLabel(mutations), detail, tenant, requiresName }, origin);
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
