/** Shows a folder's latest changes, or its differences between two revisions. */

import type { JSX } from 'preact';
import { baseOf, token } from '../../../core/service.ts';
import { useBusy } from '../../../shared/busy.ts';
import { onDemand } from '../../../shared/on-demand.tsx';
import { count, pluralize } from '../../../shared/text.ts';
import { notifyError } from '../../../shared/toasts.tsx';
import { openNewKey } from '../edit/drafts.ts';
import type { Store } from '../state/store.ts';
import { revisionRange, task } from '../state/view.ts';
import { ChangeHistory } from './change-history.tsx';
import { Title } from './title.tsx';

const ChangedKeys = onDemand(async () => (await import('../later.ts')).ChangedKeys);

export function FolderView({
  store,
  path,
}: {
  readonly store: Store;
  readonly path: string;
}): JSX.Element {
  store.subscribe();
  const { at } = revisionRange();
  const { tree } = store.displayed;
  const keyCount = tree.find(path)?.count ?? null;
  if (
    at === null &&
    (path === '' || path === tree.root.path) &&
    keyCount === 0 &&
    tree.root.loaded === 'all'
  )
    return <Empty store={store} />;
  return (
    <>
      <Title path={path}>
        <FolderActions store={store} path={path || store.scope.prefix} />
      </Title>
      <p class="facts">
        {keyCount !== null && <span>{pluralize(keyCount, 'key')}</span>}
        {at !== null && <span>at revision {count(at)}</span>}
        {!store.mayWriteAny && <span>read only</span>}
      </p>
      {at === null ? (
        <ChangeHistory store={store} path={path} />
      ) : (
        <ChangedKeys key={`${path} ${at}`} store={store} path={path} />
      )}
    </>
  );
}

export function FolderActions({
  store,
  path,
}: {
  readonly store: Store;
  readonly path: string;
}): JSX.Element {
  const { at } = revisionRange();
  const { tenant } = store;
  const mayWrite = store.mayWrite(path) && at === null;
  const [isExporting, run] = useBusy();
  const exportKeys = () =>
    import('../later.ts')
      .then(({ download }) => download(tenant, path, at))
      .catch((error) => notifyError(error, `Could not export from ${tenant}`));
  return (
    <>
      {mayWrite && (
        <button type="button" onClick={() => (task.value = { kind: 'transfer', path })}>
          {path ? 'Copy, move or import keys…' : 'Copy or import keys…'}
        </button>
      )}
      <button type="button" onClick={() => run(exportKeys)}>
        {isExporting ? 'Exporting…' : 'Export'}
      </button>
      {mayWrite && path && (
        <button
          type="button"
          class="is-bad"
          onClick={() => (task.value = { kind: 'delete', path })}
        >
          Delete…
        </button>
      )}
    </>
  );
}

function Empty({ store }: { readonly store: Store }): JSX.Element {
  const { tenant, scope } = store;
  const url = baseOf(tenant).replace(/\/t\/default$/, '');
  return (
    <div class="empty">
      <h1>No keys yet</h1>
      <p>Keys appear here as soon as they are written. Try this command:</p>
      <pre class="value">
        curl -X PUT {url}/v1/kv/{scope.prefix}greeting -d hello
        {token.value && ' -H "authorization: Bearer $TOKEN"'}
      </pre>
      {store.mayWriteAny && (
        <div class="after">
          <button
            type="button"
            class="is-main"
            onClick={() => openNewKey(store, { name: `${scope.prefix}greeting`, text: 'hello' })}
          >
            Create a key <kbd>N</kbd>
          </button>
          <button
            type="button"
            onClick={() => (task.value = { kind: 'transfer', path: scope.folder })}
          >
            Import a file
          </button>
        </div>
      )}
    </div>
  );
}
