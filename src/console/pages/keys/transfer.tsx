/** Copies or moves a folder, brings one over from elsewhere, or from a file. */
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Choice } from '../../shared/choice.tsx';
import { planImport } from './export.ts';
import { look } from './folder-view.tsx';
import { planBring, planCopy } from './folders.ts';
import type { Store } from './store.ts';
import { Title } from './title.tsx';
import { task } from './view.ts';

type Way = 'copy' | 'move' | 'bring' | 'import';

const ways: readonly (readonly [Way, string])[] = [
  ['copy', 'Copy'],
  ['move', 'Move or rename'],
  ['bring', 'Sync from a tenant'],
  ['import', 'Import a file'],
];

export function Transfer({
  store,
  path,
}: {
  readonly store: Store;
  readonly path: string;
}): JSX.Element {
  const [way, setWay] = useState<Way>(path ? 'copy' : 'import');
  const [folder, setFolder] = useState(path);
  const [tenant, setTenant] = useState(store.tenant);
  const [isSame, setSame] = useState(false);
  const [file, setFile] = useState<File | null>(null);
  const [isBusy, setBusy] = useState(false);
  const own = store.tenant;
  const isPlace = tenant !== own || folder !== path;
  const isReady = way === 'import' ? file !== null : isPlace && (way === 'bring' || folder !== '');
  const target = folder === '' || folder.endsWith('/') ? folder : `${folder}/`;
  const plan = () => {
    if (way === 'import' && file) return planImport(own, path, file);
    if (way === 'bring') return planBring({ tenant: own, path }, { tenant, path: target }, isSame);
    return planCopy(own, path, target, way === 'move');
  };
  const submit = async () => {
    setBusy(true);
    await look(plan());
    setBusy(false);
  };
  return (
    <form
      class="editor transfer"
      onSubmit={(event) => {
        event.preventDefault();
        void submit();
      }}
    >
      <Title path={path} />
      <Choice name="Action" options={ways} value={way} onChange={setWay} />
      {way === 'bring' && (
        <label>
          Source tenant
          <input
            class="mono"
            value={tenant}
            spellcheck={false}
            onInput={(event) => setTenant(event.currentTarget.value.trim())}
          />
        </label>
      )}
      {way === 'import' ? (
        <label>
          JSON file created by Export
          <input
            type="file"
            accept=".json,application/json"
            onInput={(event) => setFile(event.currentTarget.files?.[0] ?? null)}
          />
        </label>
      ) : (
        <label>
          {way === 'bring' ? 'Source folder' : 'Destination folder'}
          <input
            class="mono"
            value={folder}
            spellcheck={false}
            placeholder={way === 'bring' ? 'all keys' : ''}
            onInput={(event) => setFolder(event.currentTarget.value)}
          />
        </label>
      )}
      {way === 'bring' && (
        <label class="check">
          <input
            type="checkbox"
            checked={isSame}
            onInput={(event) => setSame(event.currentTarget.checked)}
          />
          Also delete keys that are not in the source
        </label>
      )}
      <div class="after">
        <button type="submit" class="is-main" disabled={!isReady || isBusy}>
          {isBusy ? 'Loading…' : 'Preview changes'}
        </button>
        <button type="button" onClick={() => (task.value = null)}>
          Cancel
        </button>
        <span>Nothing is written until you confirm.</span>
      </div>
    </form>
  );
}
