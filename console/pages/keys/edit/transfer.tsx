/**
 * The form that copies or moves a folder, syncs it from another tenant, or imports it from a file.
 */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { type Format, formatLabels } from '../../../../src/common/transfer/formats.ts';
import { useBusy } from '../../../shared/busy.ts';
import { Choice } from '../../../shared/choice.tsx';
import { Title } from '../detail/title.tsx';
import type { Store } from '../state/store.ts';
import { closeTask } from '../state/view.ts';
import { planCopy, planSync } from '../write/folders.ts';
import { planImport } from '../write/import.ts';
import type { Plan } from '../write/plan.ts';
import { PlanView } from './plan-view.tsx';

type TransferMode = 'copy' | 'move' | 'bring' | 'import';

const modes: readonly (readonly [TransferMode, string])[] = [
  ['copy', 'Copy'],
  ['move', 'Move or rename'],
  ['bring', 'Sync from a tenant'],
  ['import', 'Import a file'],
];

const placeholders: Partial<Record<TransferMode, string>> = {
  bring: 'all keys',
  import: 'keep the names in the file',
};

const asFolder = (text: string): string => (text === '' || text.endsWith('/') ? text : `${text}/`);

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
  const [isBusy, run] = useBusy();
  const [plan, setPlan] = useState<Plan | null>(null);
  const [fault, setFault] = useState('');
  const here = { tenant: store.tenant, path };
  const target = folder === path ? path : asFolder(folder.trim());
  const isReady = {
    copy: target !== path && target !== '',
    move: target !== path && target !== '',
    bring: tenant !== '' && (tenant !== here.tenant || target !== path),
    import: file !== null,
  }[mode];
  const prepare = async () => {
    if (mode === 'import' && file)
      return planImport(here, file, { folder: target, format: format || undefined, overwrites });
    if (mode === 'bring') return planSync(here, { tenant, path: target }, deletesExtra);
    return planCopy(here.tenant, path, target, mode === 'move');
  };
  const preview = () => {
    setFault('');
    return prepare().then(setPlan, (error: Error) => setFault(error.message));
  };
  // The form stays mounted behind its preview, because a file input cannot be filled in again.
  return (
    <>
      {plan && <PlanView store={store} plan={plan} onBack={() => setPlan(null)} />}
      <form
        class="editor transfer"
        style={{ display: plan ? 'none' : undefined }}
        onSubmit={(event) => {
          event.preventDefault();
          run(preview);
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
        <label>
          {mode === 'bring' ? 'Source folder' : 'Destination folder'}
          <input
            class="mono"
            value={folder}
            spellcheck={false}
            placeholder={placeholders[mode]}
            onInput={(event) => setFolder(event.currentTarget.value)}
          />
        </label>
        {mode === 'import' && (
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
        {fault && (
          <p class="fault" role="alert">
            Could not prepare the changes: {fault}
          </p>
        )}
        <div class="after">
          <button type="submit" class="is-main" disabled={!isReady || isBusy}>
            {isBusy ? 'Loading…' : 'Preview changes'}
          </button>
          <button type="button" onClick={closeTask}>
            Cancel
          </button>
          <span>Nothing is written until you confirm.</span>
        </div>
      </form>
    </>
  );
}
