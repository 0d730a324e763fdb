/** Keeps the line endings and the indentation of a value when it is edited or merged. */
import { diffLines } from './diff.ts';
import { tokens } from './json.ts';

const lineEnding = /\r\n|\r|\n/g;

/**
 * A text area turns every line ending into LF. This gives each line its original ending back. A new
 * line gets the ending of the line before it.
 */
export function withLineEndsOf(before: string, text: string): string {
  if (!before.includes('\r')) return text;
  const endings = before.match(lineEnding) ?? [];
  const lines = text.split(lineEnding);
  const origins = originsOf(before.split(lineEnding), lines);
  let ending = endings[0] ?? '\n';
  let result = '';
  for (const [index, line] of lines.entries()) {
    result += line;
    if (index === lines.length - 1) break;
    ending = endings[origins[index]?.index ?? -1] ?? ending;
    // CR followed by LF would read as one line ending, and an empty line would disappear.
    result += ending === '\n' && result.endsWith('\r') ? '\r' : ending;
  }
  return result;
}

/** Formats merged JSON with the whitespace that its tokens have in the two merged versions. */
export function withSpacingOf(theirs: string, mine: string, merged: string): string {
  const { words } = split(merged);
  const sources = [theirs, mine].map(split).map((source) => ({
    spaces: source.spaces,
    origins: originsOf(source.words, words),
  }));
  const spaced = words.map((word, at) => {
    const source = sources.find(({ origins }) => origins[at]?.isSame) ?? sources[0];
    return (source?.spaces[source.origins[at]?.index ?? -1] ?? '') + word;
  });
  return spaced.join('') + theirs.slice(theirs.trimEnd().length);
}

/** The tokens of a JSON text, and the whitespace before each. */
function split(json: string): { words: string[]; spaces: string[] } {
  const words: string[] = [];
  const spaces: string[] = [];
  for (const { kind, text } of tokens(json)) {
    if (kind === 'space') spaces[words.length] = text;
    else words.push(text);
  }
  return { words, spaces };
}

interface Origin {
  readonly index: number;
  readonly isSame: boolean;
}

/** For each item of `after`, the item of `before` that it equals or replaces; null if it is new. */
function originsOf(before: readonly string[], after: readonly string[]): (Origin | null)[] {
  let index = -1;
  return diffLines(before.join('\n'), after.join('\n')).flatMap(({ left, right, isSame }) => {
    if (left !== null) index++;
    if (right === null) return [];
    return [left === null ? null : { index, isSame }];
  });
}
