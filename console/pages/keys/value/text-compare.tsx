/** Shows two texts side by side, with their differences highlighted. */
import type { ComponentChildren, JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import { pluralize } from '../../../shared/text.ts';
import { commonAffixes, diffLines, type LinePair } from '../text/diff.ts';
import { isJson } from '../text/json.ts';

/** The number of unchanged lines that stay visible around a change. */
const contextLines = 2;
/** Texts with fewer lines are never collapsed. */
const wholeLines = 16;

interface CompareProps {
  readonly left: string;
  readonly right: string;
  readonly names: readonly [ComponentChildren, ComponentChildren];
}

export function TextCompare({ left, right, names }: CompareProps): JSX.Element {
  const folded = useMemo(() => {
    const ignored = isJson(left) && isJson(right) ? /,$/ : undefined;
    return fold(diffLines(left, right, ignored));
  }, [left, right]);
  return (
    <div class="compare">
      <div class="compare-name">{names[0]}</div>
      <div class="compare-name">{names[1]}</div>
      {folded.map((pair, at) =>
        typeof pair === 'number' ? (
          <div class="compare-skipped" key={at}>
            {pluralize(pair, 'unchanged line')}
          </div>
        ) : (
          <>
            <Line line={pair.left} other={pair.right} isSame={pair.isSame} />
            <Line line={pair.right} other={pair.left} isSame={pair.isSame} />
          </>
        ),
      )}
    </div>
  );
}

/** Renders `text`, and highlights where it differs from `other`. */
export function HighlightedDiff({
  text,
  other,
}: {
  readonly text: string;
  readonly other: string;
}): JSX.Element {
  return (
    <div class="value is-marked">
      {diffLines(text, other).map(
        ({ left, right, isSame }, at) =>
          left !== null && <Line key={at} line={left} other={right} isSame={isSame} />,
      )}
    </div>
  );
}

/** Replaces each long run of unchanged lines with its length. */
function fold(all: readonly LinePair[]): (LinePair | number)[] {
  const folded: (LinePair | number)[] = [];
  for (const [at, pair] of all.entries()) {
    const near = all.slice(Math.max(0, at - contextLines), at + contextLines + 1);
    const last = folded.at(-1);
    if (all.length < wholeLines || near.some(({ isSame }) => !isSame)) folded.push(pair);
    else if (typeof last === 'number') folded[folded.length - 1] = last + 1;
    else folded.push(1);
  }
  return folded;
}

function Line(props: { line: string | null; other: string | null; isSame: boolean }): JSX.Element {
  const { line, other, isSame } = props;
  if (line === null) return <div class="compare-line" />;
  if (isSame) return <div class="compare-line">{line || ' '}</div>;
  const indent = line.length - line.trimStart().length;
  const { head, tail } = other === null ? { head: indent, tail: 0 } : commonAffixes(line, other);
  return (
    <div class="compare-line is-other">
      {line.slice(0, head)}
      <mark>{line.slice(head, line.length - tail) || ' '}</mark>
      {line.slice(line.length - tail)}
    </div>
  );
}
