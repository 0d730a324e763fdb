/**
 * The state of a move from Workers KV (docs/develop/migrating-from-workers-kv.md). All of it is in the
 * tenant, under the namespace's prefix, where the NUL character hides it from the binding.
 *
 * - A key's marker makes the binding ignore the old namespace for that key. It never expires.
 * - The end key does that for all keys. Without it the move is running, so nothing has to start one.
 *
 * Every transaction that writes a marker requires that the end key is absent, and markers are deleted
 * only after it has been written. So once a key has left the old namespace, it never returns there.
 */
import { maxRequestBytes } from '../protocol/limits.ts';

export const moveFolder = '\0move/';
export const endKeyOf = (prefix: string): string => `${prefix}${moveFolder}ended`;
export const markerOf = (prefix: string, name: string): string =>
  `${prefix}${moveFolder}keys/${name}`;

/** Splits the value of QUORATE_OLD_KV_TO. */
export function parseDestination(to: string | null | undefined) {
  if (!to) return null;
  const [tenant = '', ...prefix] = to.split('/');
  return { tenant, prefix: prefix.join('/') };
}

export interface MovePrefix {
  readonly prefix: string;
  /** Whether QUORATE_OLD_KV_TO names the prefix. Otherwise, only markers show a running move. */
  readonly isDestination: boolean;
}

export type MoveState = 'none' | 'running' | { readonly endedAt: number };

/** The end key sorts before the markers, so the first key of this range decides the state. */
export const stateRange = ({ prefix, isDestination }: MovePrefix) => ({
  start: endKeyOf(prefix),
  end: isDestination ? markerOf(prefix, '') : `${prefix}${moveFolder}keys0`,
});

export function moveState(
  { prefix, isDestination }: MovePrefix,
  first: { readonly key: string; readonly revision: number } | undefined,
): MoveState {
  if (first?.key === endKeyOf(prefix)) return { endedAt: first.revision };
  return first || isDestination ? 'running' : 'none';
}

/** Returns null if the tenant had all of the prefix's keys at the revision. */
export function moveWarning(move: MovePrefix, state: MoveState, revision = Infinity) {
  if (state === 'none' || (state !== 'running' && state.endedAt <= revision)) return null;
  const subject = `the move from Workers KV to the prefix ${JSON.stringify(move.prefix)}`;
  if (state !== 'running')
    return `${subject} ended at revision ${state.endedAt}, so earlier revisions lack some of its keys`;
  return move.isDestination
    ? `${subject} is unfinished, so only the binding sees the uncopied keys; run \`quorate move-kv\``
    : `${subject} is unfinished, but QUORATE_OLD_KV_TO does not name it, so uncopied keys read as missing; set that variable and QUORATE_OLD_KV again, and run \`quorate move-kv\``;
}

/** Reads a value of the old namespace, but stops once it is too large to copy. */
export async function readCapped(stream: AsyncIterable<Uint8Array> | null) {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of stream ?? []) {
    chunks.push(chunk);
    size += chunk.length;
    if (size > maxRequestBytes) break;
  }
  return { chunks, size };
}
