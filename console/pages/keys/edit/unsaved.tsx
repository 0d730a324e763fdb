/** Reminds the user of work that has not been saved, and leads back to it. */
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { onDemand } from '../../../shared/on-demand.tsx';
import { pluralize } from '../../../shared/text.ts';
import type { Store } from '../state/store.ts';
import { closeTask, task } from '../state/view.ts';
import { hasUnsavedNewKey } from './drafts.ts';
import { stagedIn, unstage } from './staged.ts';

const PlanView = onDemand(async () => (await import('../later.ts')).PlanView);

export function Unsaved({ store }: { readonly store: Store }): JSX.Element {
  const { length } = stagedIn(store);
  const kind = task.value?.kind;
  return (
    <>
      {length > 0 && kind !== 'staged' && (
        <div class="staged">
          <span>{pluralize(length, 'change')} in the transaction, not saved yet.</span>
          <button type="button" class="framed" onClick={() => (task.value = { kind: 'staged' })}>
            Review and save
          </button>
        </div>
      )}
      {hasUnsavedNewKey(store) && kind !== 'new' && (
        <div class="staged">
          <span>Your new key has not been created yet.</span>
          <button type="button" class="framed" onClick={() => (task.value = { kind: 'new' })}>
            Continue
          </button>
        </div>
      )}
    </>
  );
}

export function StagedPreview({ store }: { readonly store: Store }): JSX.Element {
  const [plan] = useState(() => ({
    title: 'Pending transaction',
    done: (changes: number) => `${pluralize(changes, 'change')} saved`,
    mutations: stagedIn(store),
    isStaged: true,
  }));
  return (
    <PlanView
      store={store}
      plan={plan}
      onBack={closeTask}
      onSettled={(mutations) => unstage(store, mutations)}
    />
  );
}
