/** Unsaved edits of values. A draft survives selecting another key and losing the connection. */
import { signal } from '@preact/signals';
import { route } from '../../../core/route.ts';
import type { Store } from '../state/store.ts';
import { revisionRange } from '../state/view.ts';
import type { Item } from '../state/wire.ts';
import { compact, isJson, pretty } from '../text/json.ts';
import { withLineEndsOf } from '../text/layout.ts';
import { editableText } from '../value/decode.ts';

export interface Draft {
  /** The key as it was when the edit began. */
  readonly seen: Item;
  /** The store's revision at that time. */
  readonly at: number;
  readonly text: string;
  /** Whether the stored value has no whitespace, in which case it is saved without any. */
  readonly isCompact: boolean;
}

const drafts = signal<ReadonlyMap<string, Draft>>(new Map());

const idOf = ({ tenant }: Store, name: string): string => `${tenant}\n${name}`;

export const draftOf = (store: Store, name: string): Draft | undefined =>
  drafts.value.get(idOf(store, name));

/** Stores a draft, or removes it if `draft` is null because it was saved or discarded. */
export function setDraft(store: Store, name: string, draft: Draft | null): void {
  const next = new Map(drafts.peek());
  if (draft) next.set(idOf(store, name), draft);
  else next.delete(idOf(store, name));
  drafts.value = next;
}

/** Begins an edit of the selected key. */
export function edit(store: Store): void {
  const { path } = route.peek();
  const seen = store.current(path);
  const text = seen ? editableText(seen) : null;
  if (revisionRange().at !== null || !seen || text === null || !store.mayWrite(path)) return;
  if (draftOf(store, path)) return;
  const isCompact = isJson(text) && compact(text) === text;
  const at = Math.max(store.head, seen.revision);
  setDraft(store, path, { seen, at, text: isCompact ? pretty(text) : text, isCompact });
}

/** Returns the string that saving the draft would store. */
export const storedText = ({ text, isCompact, seen }: Draft): string =>
  isCompact ? compact(text) : withLineEndsOf(seen.text ?? '', text);

addEventListener('beforeunload', (event) => {
  const isUnsaved = (draft: Draft) => storedText(draft) !== draft.seen.text;
  if ([...drafts.peek().values()].some(isUnsaved)) event.preventDefault();
});
