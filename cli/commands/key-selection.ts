import type { Key } from '../../client/index.ts';

export interface KeySelection {
  readonly prefix?: Key | undefined;
  readonly all?: true | undefined;
}

/** Returns the keys that `del` or `revert` changes. Only --all selects every key, because an empty prefix may be an unset variable. */
export function keysToChange(
  key: Key | undefined,
  { prefix, all }: KeySelection,
): { key: Key } | { prefix: Key } | { start: Key } {
  if ([key, prefix, all].filter((given) => given !== undefined).length !== 1)
    throw new Error('specify either a key, --prefix or --all');
  if (key !== undefined) return { key };
  if (prefix === undefined) return { start: '\0' };
  if (prefix.length === 0) throw new Error('--prefix is empty; to select every key, pass --all');
  return { prefix };
}
