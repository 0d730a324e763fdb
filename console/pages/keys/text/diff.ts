/** Computes a line-by-line diff of two texts for side-by-side display. */
export interface LinePair {
  /** Null if the line exists only in the other text. */
  readonly left: string | null;
  readonly right: string | null;
  readonly isSame: boolean;
}

type LineComparator = (left: string | undefined, right: string | undefined) => boolean;

/**
 * Limits the size of the LCS table. Longer texts count as different from the first to the last line
 * that differs.
 */
const cellsMax = 4_000_000;

/** Differences that match `ignored` do not count, such as the comma that ends a line of JSON. */
export function diffLines(left: string, right: string, ignored = /$^/): LinePair[] {
  const [a, b] = [left.split('\n'), right.split('\n')];
  const same: LineComparator = (x = '', y = '') =>
    x === y || x.replace(ignored, '') === y.replace(ignored, '');
  const shorter = Math.min(a.length, b.length);
  let head = 0;
  while (head < shorter && same(a[head], b[head])) head++;
  let tail = 0;
  while (tail < shorter - head && same(a.at(-1 - tail), b.at(-1 - tail))) tail++;
  return [
    ...equalPairs(a.slice(0, head), b),
    ...alignLines(a.slice(head, a.length - tail), b.slice(head, b.length - tail), same),
    ...equalPairs(a.slice(a.length - tail), b.slice(b.length - tail)),
  ];
}

const equalPairs = (a: readonly string[], b: readonly string[]): LinePair[] =>
  a.map((line, at) => ({ left: line, right: b[at] ?? line, isSame: true }));

/** Aligns the lines by their longest common subsequence. */
function alignLines(a: readonly string[], b: readonly string[], same: LineComparator): LinePair[] {
  if (a.length * b.length > cellsMax) return changedPairs(a, b);
  const width = b.length + 1;
  const longest = new Uint32Array((a.length + 1) * width);
  const lengthAt = (i: number, j: number) => longest[i * width + j] ?? 0;
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      longest[i * width + j] = same(a[i], b[j])
        ? lengthAt(i + 1, j + 1) + 1
        : Math.max(lengthAt(i + 1, j), lengthAt(i, j + 1));
    }
  }
  const found: LinePair[] = [];
  let [i, j, fromI, fromJ] = [0, 0, 0, 0];
  while (i < a.length && j < b.length) {
    if (same(a[i], b[j])) {
      found.push(...changedPairs(a.slice(fromI, i), b.slice(fromJ, j)));
      found.push(...equalPairs(a.slice(i, i + 1), b.slice(j, j + 1)));
      [fromI, fromJ] = [++i, ++j];
    } else if (lengthAt(i + 1, j) >= lengthAt(i, j + 1)) i++;
    else j++;
  }
  return [...found, ...changedPairs(a.slice(fromI), b.slice(fromJ))];
}

const changedPairs = (a: readonly string[], b: readonly string[]): LinePair[] =>
  Array.from({ length: Math.max(a.length, b.length) }, (_, at) => ({
    left: a[at] ?? null,
    right: b[at] ?? null,
    isSame: false,
  }));

/**
 * Returns the lengths of the common prefix and suffix of two lines, in whole words. The part
 * between them is highlighted.
 */
export function commonAffixes(
  a: string,
  b: string,
): { readonly head: number; readonly tail: number } {
  const shorter = Math.min(a.length, b.length);
  let head = 0;
  while (head < shorter && a[head] === b[head]) head++;
  while (head > 0 && isWord(a[head - 1]) && (isWord(a[head]) || isWord(b[head]))) head--;
  let tail = 0;
  while (tail < shorter - head && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  while (tail > 0 && isWord(a.at(-tail)) && (isWord(a.at(-1 - tail)) || isWord(b.at(-1 - tail))))
    tail--;
  return { head, tail };
}

/** Surrogate halves count as word characters, so that no character is split. */
const isWord = (letter: string | undefined): boolean =>
  letter !== undefined && /[\p{L}\p{N}\p{Cs}_.-]/u.test(letter);
