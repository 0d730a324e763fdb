/** What is selected, or what somebody is doing instead. */
import type { JSX } from 'preact';
import { route } from '../../core/route.ts';
import { FolderView } from './folder-view.tsx';
import { KeyView } from './key-view.tsx';
import { NewKey } from './new-key.tsx';
import { PlanView } from './plan-view.tsx';
import { Staged } from './staged.tsx';
import type { Store } from './store.ts';
import { Title } from './title.tsx';
import { Transfer } from './transfer.tsx';
import { task } from './view.ts';

export function Detail({ store }: { readonly store: Store }): JSX.Element {
  const { path } = route.value;
  const now = task.value;
  store.look();
  return (
    <section class="detail" aria-label="Selected" key={now?.kind ?? path}>
      {now?.kind !== 'plan' && <Staged store={store} />}
      {now?.kind === 'new' && <NewKey store={store} first={now} />}
      {now?.kind === 'plan' && <PlanView store={store} plan={now.plan} />}
      {now?.kind === 'transfer' && <Transfer store={store} path={now.path} />}
      {!now &&
        (!store.mayRead(path) ? (
          <>
            <Title path={path} />
            <p class="hint">You do not have permission to read this key or folder.</p>
          </>
        ) : path === '' || path.endsWith('/') ? (
          <FolderView store={store} path={path} />
        ) : (
          <KeyView store={store} name={path} />
        ))}
    </section>
  );
}
