/** Locates a syntax error in JSON. `JSON.parse` gives no position for many errors, depending on the browser. */

const token = /"(?:[^"\\\n]|\\.)*"|[{}[\],:"]|[^ \t\r\n{}[\],:"]+/g;

type Expected = 'value' | 'name' | 'colon' | 'separator';

/** The line and column of the first token that does not fit, counted from 1. Null if the JSON is valid. */
export function jsonErrorIn(text: string): { line: number; column: number } | null {
  const offset = errorOffset(text);
  if (offset === null) return null;
  const lines = text.slice(0, offset).split('\n');
  return { line: lines.length, column: (lines.at(-1)?.length ?? 0) + 1 };
}

function errorOffset(text: string): number | null {
  const closers: string[] = [];
  let expected = 'value' as Expected;
  let previous = '';
  for (const { 0: lexeme, index } of text.matchAll(token)) {
    const mayClose = expected === 'separator' || previous === '{' || previous === '[';
    if (mayClose && lexeme === closers.at(-1)) {
      closers.pop();
      expected = 'separator';
    } else if (expected === 'value' && (lexeme === '{' || lexeme === '[')) {
      closers.push(lexeme === '{' ? '}' : ']');
      expected = lexeme === '{' ? 'name' : 'value';
    } else if (expected === 'value' && isScalar(lexeme)) expected = 'separator';
    else if (expected === 'name' && lexeme.startsWith('"') && isScalar(lexeme)) expected = 'colon';
    else if (expected === 'colon' && lexeme === ':') expected = 'value';
    else if (expected === 'separator' && lexeme === ',' && closers.length > 0)
      expected = closers.at(-1) === '}' ? 'name' : 'value';
    else return index;
    previous = lexeme;
  }
  return expected === 'separator' && closers.length === 0 ? null : text.trimEnd().length;
}

function isScalar(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
