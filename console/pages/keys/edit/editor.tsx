/**
 * The editor for a value. If someone else saves the key first, it shows both versions side by side.
 */

import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { jsonErrorIn } from '../../../../src/transfer/json-error.ts';
import { modifierName } from '../../../core/keyboard.ts';
import { useBusy } from '../../../shared/busy.ts';
import { focusOnMount } from '../../../shared/focus.ts';
import { count } from '../../../shared/text.ts';
import { notify } from '../../../shared/toasts.tsx';
import type { Store } from '../state/store.ts';
import { type Item, isSameValue } from '../state/wire.ts';
import { isValid, merge, pretty } from '../text/json.ts';
import { withSpacingOf } from '../text/layout.ts';
import { DifferenceText } from '../value/difference.tsx';
import { HighlightedDiff } from '../value/text-compare.tsx';
import { recreation, recreationNote } from '../write/expiry.ts';
import { executePlan } from '../write/plan.ts';
import type { Mutation } from '../write/steps.ts';
import { counterWarning } from './counter-warning.ts';
import { type Draft, draftOf, edit, setDraft, storedText } from './drafts.ts';
import { stage, stagedChangeOf, unstage } from './staged.ts';

interface EditorProps {
  readonly store: Store;
  readonly name: string;
  readonly draft: Draft;
  /** The key's current state. Null if it was deleted, and undefined while it loads. */
  readonly now: Item | null | undefined;
}

const rowsMin = 4;
const rowsMax = 28;

export function Editor({ store, name, draft, now }: EditorProps): JSX.Element {
  const { seen, text, isCompact } = draft;
  store.subscribe();
  const [isSaving, run] = useBusy();
  const stored = storedText(draft);
  const before = seen.text ?? '';
  // A restored tenant can have another value at the same revision.
  const isOutdated =
    now === null || (now && (now.revision !== seen.revision || !isSameValue(now, seen)));
  // The watch can report the user's own save before the response does.
  const hasConflict = now !== undefined && isOutdated === true && !isSaving;
  const isUnchanged = stored === before;
  const format = isCompact ? pretty : (text: string) => text;
  const closeEditor = () => setDraft(store, name, null);
  // The new value can be the user's own, after a lost response.
  const isSaved = hasConflict && !isUnchanged && now?.text === stored;
  // If the user has not typed anything yet, the editor switches to the newer value.
  useEffect(() => {
    if (!hasConflict || !(isUnchanged || isSaved)) return;
    closeEditor();
    if (isSaved) notify({ text: 'The key now has your value.', tenant: store.tenant });
    else if (now) edit(store);
  }, [hasConflict, isUnchanged, isSaved]);
  const hasExpired = now === null && store.feed(name).entries.at(-1)?.who === 'lease';
  const metadata = store.metadataAt(seen, draft.at);
  const mutation = (base: Item | null, value: string): Mutation => {
    const after = new TextEncoder().encode(value);
    return base ? { name, before: base, after } : recreation(seen, after, metadata);
  };
  const staged = stagedChangeOf(store, name);
  const save = (base: Item | null, value = stored) =>
    run(async () => {
      const plan = { title: 'Save', done: 'Saved', mutations: [mutation(base, value)] };
      if (!(await executePlan(store.tenant, plan))) return;
      if (staged) unstage(store, [staged]);
      if (draftOf(store, name) === draft) closeEditor();
    });
  /** The staged change of this key that the user has undone by restoring the saved value. */
  const undone = isUnchanged && staged;
  const updateTransaction = () => {
    if (undone) unstage(store, [undone]);
    else stage(store, mutation(seen, stored));
    closeEditor();
  };
  const fault =
    isValid(before) && !isValid(text) ? jsonErrorText(text) : counterWarning(stored, before);
  return (
    <form
      class={hasConflict && now ? 'editor is-overtaken' : 'editor'}
      onSubmit={(event) => {
        event.preventDefault();
        save(seen);
      }}
      onKeyDown={(event) => {
        const isSave = (event.metaKey || event.ctrlKey) && /^(Enter|s)$/.test(event.key);
        if (isSave && !hasConflict && !isUnchanged) save(seen);
        else if (event.key === 'Escape' && isUnchanged) closeEditor();
        else if (!isSave) return;
        event.preventDefault();
      }}
    >
      {hasConflict && (
        <EditConflict
          draft={draft}
          now={now}
          hasExpired={hasExpired}
          onSave={(value) => save(now, value)}
          onLeave={closeEditor}
        />
      )}
      {hasConflict && now && (
        <div class="theirs">
          <h2>Their version, revision {count(now.revision)}</h2>
          <HighlightedDiff text={format(now.text ?? '')} other={format(text)} />
        </div>
      )}
      {hasConflict && <h2 class="yours">Your version</h2>}
      <textarea
        aria-label="Value"
        spellcheck={false}
        value={text}
        readOnly={isSaving}
        rows={Math.min(rowsMax, Math.max(rowsMin, text.split('\n').length + 1))}
        onInput={(event) => setDraft(store, name, { ...draft, text: event.currentTarget.value })}
        ref={focusOnMount}
      />
      {fault && <p class="fault">{fault}</p>}
      {!hasConflict && (
        <div class="after">
          <button type="submit" class="is-main" disabled={isSaving || isUnchanged}>
            Save <kbd>{modifierName} ↵</kbd>
          </button>
          <button
            type="button"
            disabled={isSaving || (isUnchanged && !undone)}
            onClick={updateTransaction}
          >
            {undone ? 'Remove from transaction' : 'Add to transaction'}
          </button>
          <button type="button" onClick={closeEditor}>
            {isUnchanged ? 'Close' : 'Discard'}
          </button>
          <span class="will-change">
            {isUnchanged ? 'No changes yet.' : <DifferenceText from={before} to={stored} />}
          </span>
        </div>
      )}
    </form>
  );
}

interface EditConflictProps {
  readonly draft: Draft;
  readonly now: Item | null;
  readonly hasExpired: boolean;
  /** Saves `value`, or the draft's text if `value` is omitted. */
  readonly onSave: (value?: string) => void;
  readonly onLeave: () => void;
}

function EditConflict({ draft, now, hasExpired, onSave, onLeave }: EditConflictProps): JSX.Element {
  const before = draft.seen.text ?? '';
  const mine = storedText(draft);
  const merged = now?.text ? merge(before, mine, now.text) : null;
  return (
    <div class="overtaken" role="alert">
      <p>
        <b>
          {now
            ? `Someone saved revision ${count(now.revision)} while you were editing.`
            : `${hasExpired ? 'This key expired' : 'Someone deleted this key'} while you were editing.`}
        </b>{' '}
        Your changes have not been saved. {!now && recreationNote(draft.seen)}
      </p>
      <dl>
        {now && (
          <>
            <dt>Their changes</dt>
            <dd>
              <DifferenceText from={before} to={now.text} />
            </dd>
          </>
        )}
        <dt>Your changes</dt>
        <dd>
          <DifferenceText from={before} to={mine} />
        </dd>
      </dl>
      <div class="after">
        {merged !== null && (
          <button
            type="button"
            class="is-main"
            onClick={() => onSave(withSpacingOf(now?.text ?? '', mine, merged))}
          >
            Save both changes
          </button>
        )}
        <button type="button" class={merged === null ? 'is-main' : ''} onClick={() => onSave()}>
          {now ? 'Overwrite with mine' : 'Recreate the key'}
        </button>
        <button type="button" onClick={onLeave}>
          Discard mine
        </button>
      </div>
    </div>
  );
}

function jsonErrorText(text: string): string {
  const error = jsonErrorIn(text);
  if (!error) return 'The value is no longer a JSON object or array.';
  return `Invalid JSON at line ${error.line}, column ${error.column}. You can still save it.`;
}
