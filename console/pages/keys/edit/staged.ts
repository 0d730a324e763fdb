/** Staged changes, which are later written together in one transaction. */
import { signal } from '@preact/signals';
import type { Store } from '../state/store.ts';
import type { Mutation } from '../write/steps.ts';

const byTenant = signal<ReadonlyMap<string, readonly Mutation[]>>(new Map());

export const stagedIn = ({ tenant }: Store): readonly Mutation[] =>
  byTenant.value.get(tenant) ?? [];

export const stagedChangeOf = (store: Store, name: string): Mutation | undefined =>
  stagedIn(store).find((mutation) => mutation.name === name);

/** Replaces any earlier change of the same key. */
export function stage(store: Store, mutation: Mutation): void {
  setStaged(store, [...stagedIn(store).filter(({ name }) => name !== mutation.name), mutation]);
}

/** Removes changes that were written or discarded. A later change of the same key stays. */
export function unstage(store: Store, mutations: readonly Mutation[]): void {
  setStaged(
    store,
    stagedIn(store).filter((mutation) => !mutations.includes(mutation)),
  );
}

function setStaged({ tenant }: Store, mutations: readonly Mutation[]): void {
  byTenant.value = new Map(byTenant.peek()).set(tenant, mutations);
}

addEventListener('beforeunload', (event) => {
  if ([...byTenant.peek().values()].some(({ length }) => length > 0)) event.preventDefault();
});
