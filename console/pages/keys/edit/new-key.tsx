/** The form that creates a key, either from scratch or as a copy of another key. */
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { Duration } from '../../../../client/index.ts';
import { msOf } from '../../../../client/time.ts';
import { modifierName } from '../../../core/keyboard.ts';
import { keyName, plainName } from '../../../core/names.ts';
import { isCurrentPage } from '../../../core/route.ts';
import { focusOnMount } from '../../../shared/focus.ts';
import type { Store } from '../state/store.ts';
import { select, task } from '../state/view.ts';
import { withLineEndsOf } from '../text/layout.ts';
import { creation } from '../write/metadata.ts';
import { executePlan } from '../write/plan.ts';
import { counterWarning } from './counter-warning.ts';
import { stage } from './staged.tsx';

const ttlOptions: readonly (readonly [Duration | '', string])[] = [
  ['', 'Never'],
  ['60s', 'After 1 minute'],
  ['1h', 'After 1 hour'],
  ['24h', 'After 1 day'],
];

interface NewKeyProps {
  readonly store: Store;
  readonly first: { readonly name: string; readonly text: string; readonly metadata?: unknown };
}

export function NewKey({ store, first }: NewKeyProps): JSX.Element {
  const [nameInput, setNameInput] = useState(plainName(first.name));
  const [text, setText] = useState(first.text);
  const name = keyName(nameInput);
  const [ttl, setTtl] = useState<Duration | ''>('');
  const { metadata = null } = first;
  const isTaken = store.now.item(name) !== null;
  const encoded = () => new TextEncoder().encode(withLineEndsOf(first.text, text));
  const create = async () => {
    const after = encoded();
    const expiresAtMs = ttl ? Date.now() + msOf(ttl) : undefined;
    const mutations = [creation(name, after, metadata, expiresAtMs)];
    const isDone = await executePlan(store.tenant, { title: 'Create', done: 'Created', mutations });
    if (isDone && isCurrentPage(store.tenant, 'keys')) select(name);
  };
  const addToTransaction = () => {
    stage(store, { name, before: null, after: encoded(), metadata });
    task.value = null;
  };
  return (
    <form
      class="editor new-key"
      onSubmit={(event) => {
        event.preventDefault();
        void create();
      }}
      onKeyDown={(event) => {
        if (event.key === 'Escape') task.value = null;
      }}
    >
      <header class="title">
        <h1>New key</h1>
      </header>
      <label>
        Name
        <input
          class="mono"
          value={nameInput}
          spellcheck={false}
          autocomplete="off"
          ref={focusOnMount}
          onInput={(event) => setNameInput(event.currentTarget.value)}
        />
      </label>
      {isTaken && <p class="fault">This key already exists.</p>}
      <label>
        Value
        <textarea
          rows={8}
          spellcheck={false}
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
      </label>
      {counterWarning(text) && <p class="fault">{counterWarning(text)}</p>}
      {metadata !== null && <p class="hint">The new key gets the same metadata.</p>}
      <label class="short">
        Expires{' '}
        <select
          value={ttl}
          onChange={(event) => setTtl(event.currentTarget.value as Duration | '')}
        >
          {ttlOptions.map(([value, label]) => (
            <option key={value} value={value}>
              {label}
            </option>
          ))}
        </select>
      </label>
      <div class="after">
        <button type="submit" class="is-main" disabled={!name || isTaken}>
          Create <kbd>{modifierName} ↵</kbd>
        </button>
        <button type="button" disabled={!name || isTaken || ttl !== ''} onClick={addToTransaction}>
          Add to transaction
        </button>
        <button type="button" onClick={() => (task.value = null)}>
          Cancel
        </button>
      </div>
    </form>
  );
}
