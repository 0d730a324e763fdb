/** The stored form of a counter. All members must agree on what is accepted, so changing that needs a rules version. */

/** A longer value is not a counter, and is not even read. */
export const counterBytesMax = 64;

export const isCounterText = (text: string): boolean =>
  text.length <= counterBytesMax && /^-?\d+$/.test(text);

const flaws: readonly (readonly [RegExp, string])[] = [
  [/^$/, 'is empty'],
  [/^\ufeff/, 'begins with a byte order mark'],
  [/^-?\d+[\r\n]+$/, 'ends with a newline'],
  [/^\s*-?\d+\s*$/, 'has whitespace around its digits'],
  [/^"-?\d+"\s*$/, 'is in quotes'],
  [/^-?\d*[.,][\d.,]*\s*$/, 'has a decimal point or a comma'],
  [/\0/, 'has zero bytes, as UTF-16 does'],
];

/** Completes the sentence "The value …" for a text that is not a counter. It does not reveal the text. */
export function counterFlaw(text: string): string {
  if (text.length > counterBytesMax) return `is longer than ${counterBytesMax} bytes`;
  return flaws.find(([pattern]) => pattern.test(text))?.[1] ?? 'has characters other than digits';
}
