/**
 * The form that copies or moves a folder, syncs it from another tenant, or imports it from a file.
 */
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { type Format, formatLabels } from '../../../../src/common/transfer/formats.ts';
import { Choice } from '../../../shared/choice.tsx';
import { Title } from '../detail/title.tsx';
import type { Store } from '../state/store.ts';
import { previewPlan, task } from '../state/view.ts';
import { planCopy, planSync } from '../write/folders.ts';
import { planImport } from '../write/import.ts';

type TransferMode = 'copy' | 'move' | 'bring' | 'import';

const modes: readonly (readonly [TransferMode, string])[] = [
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
  const [mode, setMode] = useState<TransferMode>(path ? 'copy' : 'import');
  const [folder, setFolder] = useState(path);
  const [tenant, setTenant] = useState(store.tenant);
  const [deletesExtra, setDeletesExtra] = useState(false);
  const [file, setFile] = useState<File | null>(null);
  const [format, setFormat] = useState<Format | ''>('');
  const [overwrites, setOverwrites] = useState(false);
  const [isBusy, setBusy] = useState(false);
  const currentTenant = store.tenant;
  const isOtherLocation = tenant !== currentTenant || folder !== path;
  const isReady =
    mode === 'import' ? file !== null : isOtherLocation && (mode === 'bring' || folder !== '');
  const target = folder === '' || folder.endsWith('/') ? folder : `${folder}/`;
  const plan = async () => {
    if (mode === 'import' && file)
      return planImport(currentTenant, path, file, { format: format || undefined, overwrites });
    if (mode === 'bring')
      return planSync({ tenant: currentTenant, path }, { tenant, path: target }, deletesExtra);
    return planCopy(currentTenant, path, target, mode === 'move');
  };
  const submit = async () => {
    setBusy(true);
    await previewPlan(plan());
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
      <Choice name="Action" options={modes} value={mode} onChange={setMode} />
      {mode === 'bring' && (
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
      {mode === 'import' ? (
        <>
          <label>
            JSON, YAML or .env file
            <input
              type="file"
              onInput={(event) => setFile(event.currentTarget.files?.[0] ?? null)}
            />
          </label>
          <label>
            Format
            <select
              value={format}
              onChange={(event) => setFormat(event.currentTarget.value as Format | '')}
            >
              <option value="">Detect automatically</option>
              {Object.entries(formatLabels).map(([name, label]) => (
                <option key={name} value={name}>
                  {label}
                </option>
              ))}
            </select>
          </label>
          <label class="check">
            <input
              type="checkbox"
              checked={overwrites}
              onInput={(event) => setOverwrites(event.currentTarget.checked)}
            />
            Overwrite existing keys
          </label>
        </>
      ) : (
        <label>
          {mode === 'bring' ? 'Source folder' : 'Destination folder'}
          <input
            class="mono"
            value={folder}
            spellcheck={false}
            placeholder={mode === 'bring' ? 'all keys' : ''}
            onInput={(event) => setFolder(event.currentTarget.value)}
          />
        </label>
      )}
      {mode === 'bring' && (
        <label class="check">
          <input
            type="checkbox"
            checked={deletesExtra}
            onInput={(event) => setDeletesExtra(event.currentTarget.checked)}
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
