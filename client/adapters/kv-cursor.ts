/** The cursor of a Workers KV list: the last key's name and, during a move, the old namespace's cursor. */
import { invalid } from '../internal.ts';

export type ListPosition = [name: string, oldCursor?: string | null];

/** Applications put cursors into URLs, so these use base64url. */
export function cursorOf(position: ListPosition): string {
  const base64 = btoa(encodeURIComponent(JSON.stringify(position)));
  return base64.replaceAll('+', '-').replaceAll('=', '');
}

export function positionIn(cursor: string): ListPosition {
  try {
    const [name, oldCursor] = JSON.parse(decodeURIComponent(atob(cursor.replaceAll('-', '+'))));
    return [name, oldCursor];
  } catch (cause) {
    throw invalid('the cursor is invalid; pass the cursor of an earlier list', cause);
  }
}
