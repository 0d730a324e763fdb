/**
 * Takes the same time for all inputs of one length, so that timing does not reveal a secret byte by
 * byte.
 */
export function equalBytes(given: Uint8Array, expected: Uint8Array): boolean {
  let difference = given.length ^ expected.length;
  for (let at = 0; at < given.length; at += 1)
    difference |= (given[at] as number) ^ (expected[at] ?? 0);
  return difference === 0;
}

/** Like `equalBytes`, for strings. */
export function equalText(given: string, expected: string): boolean {
  let difference = given.length ^ expected.length;
  // Beyond the end of `expected`, charCodeAt returns NaN, which counts as 0.
  for (let at = 0; at < given.length; at += 1)
    difference |= given.charCodeAt(at) ^ expected.charCodeAt(at);
  return difference === 0;
}
