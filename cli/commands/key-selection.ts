import type { Key } from '../../client/index.ts';

export interface KeySelection {
  readonly prefix?: Key | undefined;
  readonly all?: true | undefined;
  readonly dryRun?: true | undefined;
}

/** Returns the keys that `del` or `revert` changes. Except in a dry run, only --all selects every key, because an empty prefix may be an unset variable. */
export function keysToChange(
  key: Key | undefined,
  { prefix, all, dryRun }: KeySelection,
): { key: Key } | { prefix: Key } | { start: Key } {
  if ([key, prefix, all].filter((given) => given !== undefined).length !== 1)
    throw new Error('specify either a key, --prefix or --all');
  if (key !== undefined) return { key };
  if (prefix === undefined) return { start: '\0' };
  if (prefix.length === 0 && !dryRun)
    throw new Error('--prefix is empty; to select every key, pass --all');
  return { prefix };
}
