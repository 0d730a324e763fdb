/** Staged changes, which are later written together in one transaction. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { pluralize } from '../../../shared/text.ts';
import type { Store } from '../state/store.ts';
import { task } from '../state/view.ts';
import type { Mutation } from '../write/steps.ts';

interface StagedMutation {
  readonly tenant: string;
  readonly mutation: Mutation;
}

const staged = signal<readonly StagedMutation[]>([]);

export function stage({ tenant }: Store, mutation: Mutation): void {
  staged.value = [...without(tenant, [mutation]), { tenant, mutation }];
}

export const hasStaged = ({ tenant }: Store): boolean =>
  staged.value.some((entry) => entry.tenant === tenant);

addEventListener('beforeunload', (event) => {
  if (staged.peek().length > 0) event.preventDefault();
});

/** Removes changes that were written or discarded. */
export function unstage({ tenant }: Store, mutations: readonly Mutation[]): void {
  staged.value = without(tenant, mutations);
}

const without = (tenant: string, mutations: readonly Mutation[]): StagedMutation[] => {
  const names = new Set(mutations.map(({ name }) => name));
  return staged
    .peek()
    .filter((entry) => entry.tenant !== tenant || !names.has(entry.mutation.name));
};

export function Staged({ store }: { readonly store: Store }): JSX.Element | null {
  const mutations = staged.value.flatMap((entry) =>
    entry.tenant === store.tenant ? [entry.mutation] : [],
  );
  if (mutations.length === 0) return null;
  const review = () => {
    const done = `${pluralize(mutations.length, 'change')} saved`;
    task.value = { kind: 'plan', plan: { title: 'Pending transaction', done, mutations } };
  };
  return (
    <div class="staged">
      <span>{pluralize(mutations.length, 'change')} in the transaction, not saved yet.</span>
      <button type="button" class="framed" onClick={review}>
        Review and save
      </button>
    </div>
  );
}
