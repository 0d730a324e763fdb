/** The form that creates a key, either from scratch or as a copy of another key. */
import type { JSX } from 'preact';
import type { Duration } from '../../../../client/index.ts';
import { msOf } from '../../../../client/util/time.ts';
import { modifierName } from '../../../core/keyboard.ts';
import { keyName } from '../../../core/names.ts';
import { useBusy } from '../../../shared/busy.ts';
import { focusOnMount } from '../../../shared/focus.ts';
import type { Store } from '../state/store.ts';
import { closeTask, select, task } from '../state/view.ts';
import { withLineEndsOf } from '../text/layout.ts';
import { creation } from '../write/expiry.ts';
import { executePlan } from '../write/plan.ts';
import { counterWarning } from './counter-warning.ts';
import { hasUnsavedNewKey, type NewKeyDraft, newKeyOf, setNewKey } from './drafts.ts';
import { stage, stagedChangeOf } from './staged.ts';

const ttlOptions: readonly (readonly [Duration | '', string])[] = [
  ['', 'Never'],
  ['60s', 'After 1 minute'],
  ['1h', 'After 1 hour'],
  ['24h', 'After 1 day'],
];

export function NewKey({ store }: { readonly store: Store }): JSX.Element | null {
  const [isBusy, run] = useBusy();
  const draft = newKeyOf(store);
  if (!draft) return null;
  const { template, text, ttl } = draft;
  const { metadata = null } = template;
  const name = keyName(draft.name);
  const change = (fields: Partial<NewKeyDraft>) =>
    setNewKey(store, { ...(newKeyOf(store) ?? draft), ...fields });
  const isTyped = hasUnsavedNewKey(store);
  // The watch can report the user's own key before the response does.
  const obstacle = isBusy ? null : obstacleTo(store, name);
  // The field starts with the folder's path, which is not a name yet.
  const isUnnamed = name === '' || (draft.name === template.name && draft.name.endsWith('/'));
  const isReady = !isUnnamed && !obstacle && !isBusy;
  const encoded = () => new TextEncoder().encode(withLineEndsOf(template.text, text));
  const discard = () => {
    closeTask();
    setNewKey(store, null);
  };
  const create = async () => {
    const started = task.peek();
    const expiresAtMs = ttl ? Date.now() + msOf(ttl) : undefined;
    const mutations = [creation(name, encoded(), metadata, expiresAtMs)];
    if (!(await executePlan(store.tenant, { title: 'Create', done: 'Created', mutations }))) return;
    if (task.peek() === started) select(name);
    if (newKeyOf(store) === draft) setNewKey(store, null);
  };
  const addToTransaction = () => {
    stage(store, { name, before: null, after: encoded(), metadata });
    discard();
  };
  return (
    <form
      class="editor new-key"
      onSubmit={(event) => {
        event.preventDefault();
        if (isReady) run(create);
      }}
      onKeyDown={(event) => {
        if (event.key !== 'Escape') return;
        event.preventDefault();
        if (!isTyped) discard();
      }}
    >
      <header class="title">
        <h1>New key</h1>
      </header>
      <label>
        Name
        <input
          class="mono"
          value={draft.name}
          readOnly={isBusy}
          spellcheck={false}
          autocomplete="off"
          ref={focusOnMount}
          onInput={(event) => change({ name: event.currentTarget.value })}
        />
      </label>
      {isUnnamed && text !== '' && <p class="hint">Enter a name for the key.</p>}
      {obstacle && <p class="fault">{obstacle}</p>}
      <label>
        Value
        <textarea
          rows={8}
          spellcheck={false}
          value={text}
          readOnly={isBusy}
          onInput={(event) => change({ text: event.currentTarget.value })}
        />
      </label>
      {counterWarning(text) && <p class="fault">{counterWarning(text)}</p>}
      {metadata !== null && <p class="hint">The new key gets the same metadata.</p>}
      <label class="short">
        Expires{' '}
        <select
          value={ttl}
          onChange={(event) => change({ ttl: event.currentTarget.value as Duration | '' })}
        >
          {ttlOptions.map(([value, label]) => (
            <option key={value} value={value}>
              {label}
            </option>
          ))}
        </select>
      </label>
      <div class="after">
        <button type="submit" class="is-main" disabled={!isReady}>
          Create <kbd>{modifierName} ↵</kbd>
        </button>
        <button type="button" disabled={!isReady || ttl !== ''} onClick={addToTransaction}>
          Add to transaction
        </button>
        <button type="button" onClick={discard}>
          {isTyped ? 'Discard' : 'Cancel'}
        </button>
      </div>
    </form>
  );
}

/** A key in a folder that has not loaded is found only by the write. */
function obstacleTo(store: Store, name: string): string | null {
  if (store.now.item(name)) return 'This key already exists.';
  return stagedChangeOf(store, name) ? 'This key is already in the transaction.' : null;
}
