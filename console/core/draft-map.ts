/**
 * Holds what the user has typed or staged, so that it outlives its form. A draft can contain values that
 * only its author may read, so all drafts end with the session.
 */
import { signal } from '@preact/signals';
import { onSessionEnd } from './service.ts';

export interface DraftMap<T> {
  /** A component that calls this renders again when a draft changes. */
  get(id: string): T | undefined;
  /** Null removes the draft. */
  set(id: string, draft: T | null): void;
}

const unsavedChecks: (() => boolean)[] = [];

/** `isUnsaved` selects the drafts that are worth a warning before the user closes the tab or signs out. */
export function draftMap<T>(isUnsaved: (draft: T) => boolean = () => false): DraftMap<T> {
  const drafts = signal<ReadonlyMap<string, T>>(new Map());
  onSessionEnd(() => (drafts.value = new Map()));
  unsavedChecks.push(() => [...drafts.peek().values()].some(isUnsaved));
  return {
    get: (id) => drafts.value.get(id),
    set(id, draft) {
      const next = new Map(drafts.peek());
      if (draft === null) next.delete(id);
      else next.set(id, draft);
      drafts.value = next;
    },
  };
}

export const hasUnsavedDrafts = (): boolean => unsavedChecks.some((check) => check());

addEventListener('beforeunload', (event) => {
  if (hasUnsavedDrafts()) event.preventDefault();
});
