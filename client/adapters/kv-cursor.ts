/** The cursor of a Workers KV list: the last key's name and, during a move, the old namespace's cursor. */
import { invalid } from '../internal.ts';

export type ListPosition = [name: string, oldCursor?: string | null];

/** Applications put cursors into URLs, so these use base64url. */
export function cursorOf(position: ListPosition): string {
  const bytes = new TextEncoder().encode(encodeURIComponent(JSON.stringify(position)));
  return bytes.toBase64({ alphabet: 'base64url', omitPadding: true });
}

export function positionIn(cursor: string): ListPosition {
  try {
    const bytes = Uint8Array.fromBase64(cursor, { alphabet: 'base64url' });
    const [name, oldCursor] = JSON.parse(decodeURIComponent(new TextDecoder().decode(bytes)));
    return [name, oldCursor];
  } catch (cause) {
    throw invalid('the cursor is invalid; pass the cursor of an earlier list', cause);
  }
}
