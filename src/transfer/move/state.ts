/**
 * The state of a move from Workers KV (docs/develop/migrating-from-workers-kv.md). All of it is in the
 * tenant, under the namespace's prefix, where the NUL character hides it from the binding.
 *
 * - A key's marker means that the old namespace no longer counts for that key. It never expires.
 * - The end key means that for all keys. Without it the move is running, so nothing has to start one.
 *
 * Every transaction that writes a marker requires that the end key is absent, and markers are deleted
 * only after it has been written. So once a key has left the old namespace, it never returns there.
 */
import type { Compare } from '../../client/index.ts';

export const isMoveKey = (key: string): boolean => key.includes('\0move/');
export const endKeyOf = (prefix: string): string => `${prefix}\0move/ended`;
export const markerOf = (prefix: string, name: string): string => `${prefix}\0move/keys/${name}`;

/** Revision 0 stands for a missing key. */
export const hasRevision = (key: string, value = 0): Compare => ({
  key,
  target: 'mod_revision',
  value,
});
