/** Staged changes, which are later written together in one transaction. */
import { draftMap } from '../../../core/draft-map.ts';
import type { Store } from '../state/store.ts';
import type { Mutation } from '../write/steps.ts';

const byTenant = draftMap<readonly Mutation[]>(({ length }) => length > 0);

export const stagedIn = ({ tenant }: Store): readonly Mutation[] => byTenant.get(tenant) ?? [];

export const stagedChangeOf = (store: Store, name: string): Mutation | undefined =>
  stagedIn(store).find((mutation) => mutation.name === name);

/** Replaces any earlier change of the same key. */
export function stage(store: Store, mutation: Mutation): void {
  byTenant.set(store.tenant, [
    ...stagedIn(store).filter(({ name }) => name !== mutation.name),
    mutation,
  ]);
}

/** Removes changes that were written or discarded. A later change of the same key stays. */
export function unstage(store: Store, mutations: readonly Mutation[]): void {
  byTenant.set(
    store.tenant,
    stagedIn(store).filter((mutation) => !mutations.includes(mutation)),
  );
}
