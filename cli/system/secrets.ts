/** Reads secrets from the environment, which clients and nodes send in a header. */

// biome-ignore lint/suspicious/noControlCharactersInRegex: a header has none of them.
const unsendable = /[\0-\x08\n-\x1f\x7f]/;

/**
 * Returns the secret without the line ending that files and secret stores add, because HTTP would
 * drop it. Returns undefined if it is not set, and throws if no client could send it.
 */
export function secretIn(name: string, value: string | undefined): string | undefined {
  if (!value) return undefined;
  const secret = value.trim();
  if (secret === '')
    throw new Error(`${name} contains only whitespace; unset it or give it a value`);
  if (unsendable.test(secret))
    throw new Error(
      `${name} contains a line break or another control character, so it cannot be sent in an HTTP header`,
    );
  return secret;
}
