/**
 * The form that copies or moves a folder, syncs it from another tenant, or imports it from a file.
 */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { type Format, formatLabels } from '../../../../src/transfer/formats.ts';
import { draftMap } from '../../../core/draft-map.ts';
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

interface TransferDraft {
  readonly mode: TransferMode;
  readonly folder: string;
  readonly tenant: string;
  readonly deletesExtra: boolean;
  readonly file: File | null;
  readonly format: Format | '';
  readonly overwrites: boolean;
}

/** By tenant and folder. */
const drafts = draftMap<TransferDraft>();

/** Shows the draft's file, which may have been chosen in an earlier input. */
function showFile(input: HTMLInputElement | null, file: File | null): void {
  if (input && !file) input.value = '';
  if (!input || !file || input.files?.length) return;
  const transfer = new DataTransfer();
  transfer.items.add(file);
  input.files = transfer.files;
}

export function Transfer({
  store,
  path,
}: {
  readonly store: Store;
  readonly path: string;
}): JSX.Element {
  const id = `${store.tenant}\n${path}`;
  const currentDraft = (): TransferDraft =>
    drafts.get(id) ?? {
      mode: path ? 'copy' : 'import',
      folder: path,
      tenant: store.tenant,
      deletesExtra: false,
      file: null,
      format: '',
      overwrites: false,
    };
  const { mode, folder, tenant, deletesExtra, file, format, overwrites } = currentDraft();
  const change = (fields: Partial<TransferDraft>) =>
    drafts.set(id, { ...currentDraft(), ...fields });
  const discard = () => drafts.set(id, null);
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
      return planImport(here.tenant, file, {
        folder: target,
        format: format || undefined,
        overwrites,
      });
    if (mode === 'bring') return planSync(here, { tenant, path: target }, deletesExtra);
    return planCopy(here.tenant, path, target, mode === 'move');
  };
  const preview = () => {
    setFault('');
    return prepare().then(setPlan, (error: Error) => {
      // A browser refuses to read a file that has changed since it was chosen.
      const isOutdated = error.name === 'NotReadableError';
      setFault(isOutdated ? 'the file has changed. Choose it again.' : error.message);
      if (isOutdated) change({ file: null });
    });
  };
  if (plan)
    return <PlanView store={store} plan={plan} onBack={() => setPlan(null)} onSettled={discard} />;
  return (
    <form
      class="editor transfer"
      onSubmit={(event) => {
        event.preventDefault();
        run(preview);
      }}
    >
      <Title path={path} />
      <Choice name="Action" options={modes} value={mode} onChange={(mode) => change({ mode })} />
      {mode === 'bring' && (
        <label>
          Source tenant
          <input
            class="mono"
            value={tenant}
            spellcheck={false}
            onInput={(event) => change({ tenant: event.currentTarget.value.trim() })}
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
          onInput={(event) => change({ folder: event.currentTarget.value })}
        />
      </label>
      {mode === 'import' && (
        <>
          <label>
            JSON, YAML or .env file
            <input
              type="file"
              ref={(input) => showFile(input, file)}
              // Chromium reports no change if the user chooses the same path again.
              onClick={() => change({ file: null })}
              onInput={(event) => change({ file: event.currentTarget.files?.[0] ?? null })}
            />
          </label>
          <label>
            Format
            <select
              value={format}
              onChange={(event) => change({ format: event.currentTarget.value as Format | '' })}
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
              onInput={(event) => change({ overwrites: event.currentTarget.checked })}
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
            onInput={(event) => change({ deletesExtra: event.currentTarget.checked })}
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
        <button
          type="button"
          onClick={() => {
            closeTask();
            discard();
          }}
        >
          Cancel
        </button>
        <span>Nothing is written until you confirm.</span>
      </div>
    </form>
  );
}
