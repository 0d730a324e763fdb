/** Reads a folder, and previews its deletion. */
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { Title } from '../detail/title.tsx';
import type { Store } from '../state/store.ts';
import { closeTask } from '../state/view.ts';
import { planDelete } from '../write/folders.ts';
import type { Plan } from '../write/plan.ts';
import { PlanView } from './plan-view.tsx';

export function DeleteFolder(props: { readonly store: Store; readonly path: string }): JSX.Element {
  const { store, path } = props;
  const [plan, setPlan] = useState<Plan | null>(null);
  const [fault, setFault] = useState<Error | null>(null);
  // `useQuery` would replace the plan under review whenever the page wakes up.
  useEffect(() => void planDelete(store.tenant, path).then(setPlan, setFault), []);
  if (plan) return <PlanView store={store} plan={plan} onBack={closeTask} />;
  return (
    <>
      <Title path={path} />
      <p class={fault ? 'fault' : 'hint'} role="status">
        {fault ? `Could not read the folder: ${fault.message}` : 'Reading the keys to delete…'}
      </p>
      <div class="after">
        <button type="button" onClick={closeTask}>
          Cancel
        </button>
      </div>
    </>
  );
}
