/**
 * A set of changes that the user reviews before they are written. A change applies only if its key
 * is unchanged since it was read, and each transaction is atomic.
 */

import type { Operation, QuorateError } from '../../../../client/index.ts';
import { displayName, nameToBytes } from '../../../core/names.ts';
import { failureText } from '../../../core/outcome.ts';
import { currentView } from '../../../core/route.ts';
import { clientOf } from '../../../core/service.ts';
import { confirmAction, mayBeProduction } from '../../../shared/confirm.tsx';
import { isSameTenant } from '../../../shared/same-tenant.ts';
import { count, pluralize } from '../../../shared/text.ts';
import { notify } from '../../../shared/toasts.tsx';
import { isSameValue, itemOf } from '../state/wire.ts';
import { deletionText, largeChangeKeys, writeLabel } from './button-labels.ts';
import { deadlineOf } from './expiry.ts';
import { writeLarge } from './large-txn.ts';
import { read, withCompanions } from './metadata.ts';
import {
  type Changes,
  expectedRevision,
  leaseAfter,
  type Mutation,
  partsOf,
  smallMax,
  stepsOf,
} from './steps.ts';

export interface Plan extends Changes {
  /** The heading, such as "Copy flags/ to tests/". */
  readonly title: string;
  /** The success message, such as "Copied", or a function of the number of written changes. */
  readonly done: string | ((changes: number) => string);
  /** Whether the plan reverses the last one. */
  readonly isUndo?: boolean;
  /** Whether the user has staged the changes one by one, possibly long ago. */
  readonly isStaged?: boolean;
  /** Whether the plan already has the changes of its keys' metadata. */
  readonly hasCompanions?: boolean;
  /** The folder to select afterwards. */
  readonly target?: string;
  /** Sentences for the preview, such as which keys are left out. */
  readonly notes?: readonly string[];
}

/** A few values show that a tenant was replaced, and reading all of a large plan again would be slow. */
const valuesComparedMax = 10;

/**
 * Returns whether the whole plan was written. The notification offers to undo whatever was written.
 */
export async function executePlan(tenant: string, plan: Plan): Promise<boolean> {
  const { isUndo = false } = plan;
  if (!(await confirmWrite(tenant, plan.mutations, isUndo))) return false;
  const inverses: Mutation[] = [];
  let expired = 0;
  const undo = () => {
    const mutations = inverses.toReversed();
    const inverse = { title: 'Undo', done: 'Undone', isUndo: true, hasCompanions: true, mutations };
    void executePlan(tenant, inverse);
  };
  const fail = (text: string) => {
    const written = `${pluralize(inverses.length, 'change was', 'changes were')} already written.`;
    if (inverses.length === 0) notify({ text, tenant, isError: true });
    else notify({ text: `${text.replace(/\.?$/, '.')} ${written}`, tenant, isError: true, undo });
    return false;
  };
  const reportConflict = async (cause: string) => {
    if (inverses.length > 0) return fail(cause);
    // The change may be the user's own, whose response was lost.
    const isWritten = await hasWantedValues(tenant, plan.mutations).catch(() => false);
    if (!isWritten) return fail(`${cause} Nothing was written.`);
    notify({ text: 'Nothing was written, because this change has already been made.', tenant });
    return true;
  };
  try {
    const changed = await firstChanged(tenant, plan);
    if (changed)
      return await reportConflict(
        plan.isStaged
          ? `${displayName(changed.name)} has changed since you edited it.`
          : conflictCause([]),
      );
    const mutations = plan.hasCompanions
      ? plan.mutations
      : await withCompanions(tenant, plan.mutations);
    const steps = stepsOf({ ...plan, mutations });
    for (const planned of steps) {
      if (isUndo || steps.length > 1) {
        const progress = `${count(inverses.length)} of ${pluralize(mutations.length, 'change')}`;
        notify({
          text: `${isUndo ? 'Undoing' : 'Writing'}… ${progress}`,
          tenant,
          isProgress: true,
        });
      }
      // Writing a value that has expired since the preview would delete the existing key.
      const nowMs = Date.now();
      const step = planned.filter(({ expiresAtMs = Infinity }) => expiresAtMs > nowMs);
      expired += planned.length - step.length;
      if (step.length === 0) continue;
      const revision = await write(tenant, step, nowMs);
      if (revision === null) return await reportConflict(conflictCause(step));
      inverses.push(...step.map((mutation) => inverseOf(mutation, revision)));
    }
  } catch (error) {
    if ((error as QuorateError).code === 'lease-not-found' && inverses.length === 0)
      return fail('The lease of one of these keys has ended. Nothing was written.');
    return fail(failureText(error, 'The write'));
  }
  const text = successText(plan, inverses.length, expired);
  notify({ text, tenant, undo: isUndo || inverses.length === 0 ? undefined : undo });
  return true;
}

function successText({ done, isUndo }: Plan, written: number, expired: number): string {
  const summary = typeof done === 'string' ? done : done(written);
  const extent = isUndo && expired > 0 ? ' in part' : '';
  const reason = isUndo ? 'whose old value has expired' : 'that expired after the preview';
  const skipped = expired > 0 ? ` Skipped ${pluralize(expired, 'key')} ${reason}.` : '';
  return `${written === 0 ? 'Nothing was written' : summary + extent}.${skipped}`;
}

/** Returns whether each key certainly has the value, the lease and the metadata that the plan gives it. */
async function hasWantedValues(tenant: string, planned: readonly Mutation[]): Promise<boolean> {
  const isComparable = ({ attributes, companion, metadata = null }: Mutation) =>
    !attributes && (companion || metadata === null);
  if (!planned.every(isComparable)) return false;
  const mutations = planned.flatMap(partsOf);
  const current = await read(
    tenant,
    mutations.map(({ name }) => name),
  );
  return mutations.every((mutation, index) => {
    const [{ name, after }, item] = [mutation, current[index]];
    if (!after || !item) return !after && !item;
    return item.lease === leaseAfter(mutation) && isSameValue(item, itemOf(name, after, 0));
  });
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

const conflictCause = ([first, ...others]: readonly Mutation[]): string =>
  first && !first.before && others.length === 0
    ? `${displayName(first.name)} already exists.`
    : 'One of these keys changed in the meantime.';

/** Deletions need a confirmation, and so do large changes in a production tenant. */
async function confirmWrite(
  tenant: string,
  mutations: readonly Mutation[],
  isUndo: boolean,
): Promise<boolean> {
  const deleted = mutations.filter(({ after }) => after === null);
  const isLarge = mutations.length >= largeChangeKeys && !isUndo;
  const origin = currentView();
  if (deleted.length === 0 && !(isLarge && (await mayBeProduction(tenant))))
    return isSameTenant(tenant);
  const detail =
    deleted.length === 0
      ? `This changes ${pluralize(mutations.length, 'key')} in ${tenant}.`
      : deletionText(deleted.map(({ name }) => name));
  const requiresName = isLarge ? 'in-production' : 'never';
  return confirmAction({ action: writeLabel(mutations), detail, tenant, requiresName }, origin);
}

/** Returns the new revision, or null if one of the keys has changed. */
export async function write(
  tenant: string,
  step: readonly Mutation[],
  nowMs = Date.now(),
): Promise<number | null> {
  const mutations = step.flatMap(partsOf);
  if (mutations.length > smallMax) return writeLarge(tenant, mutations);
  const client = clientOf(tenant);
  const { succeeded, revision } = await client.txn({
    compare: mutations.map((mutation) => ({
      key: nameToBytes(mutation.name),
      target: 'mod_revision',
      value: expectedRevision(mutation),
    })),
    // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
    then: mutations.flatMap(
      (mutation) => mutation.attributes?.write(nowMs) ?? operationOf(mutation),
    ),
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
  const { name, before, after, attributes, companion, move } = mutation;
  // An edited or moved key still has its lease, so its expiry shows as a conflict.
  const hasLostLease = before && (attributes || (!after && !move));
  const written = after && { ...itemOf(name, after, revision), lease: leaseAfter(mutation) };
  return {
    name,
    before: written,
    after: before?.bytes ?? null,
    lease: before?.lease ?? null,
    ...(hasLostLease && { expiresAtMs: deadlineOf(before) }),
    ...(companion && { companion: inverseOf(companion, revision) }),
    ...(attributes && { attributes: { note: '', write: attributes.undo, undo: attributes.write } }),
  };
}
