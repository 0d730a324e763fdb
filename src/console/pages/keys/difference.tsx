/** In one line what is different between two values. */
import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import { many } from '../../shared/text.ts';
import { compact, type Difference, differences, unquoted } from './json.ts';

const fieldsMax = 3;
const shortMax = 60;
const partMax = 40;

export function DifferenceText(props: { from: string | null; to: string | null }): JSX.Element {
  const { from, to } = props;
  const fields = useMemo(() => (from && to ? differences(from, to) : null), [from, to]);
  if (from === null || to === null) return <span>binary value changed</span>;
  if (from === to) return <span class="soft">value unchanged</span>;
  if (fields?.length === 0)
    return (
      <span class="soft">{compact(from) === compact(to) ? 'whitespace' : 'structure'} changed</span>
    );
  if (fields) {
    return (
      <>
        {fields.slice(0, fieldsMax).map((field) => (
          <Field key={field.path} {...field} />
        ))}
        {fields.length > fieldsMax && (
          <span class="soft">and {fields.length - fieldsMax} more</span>
        )}
      </>
    );
  }
  const isShort = [from, to].every((text) => text.length < shortMax && !text.includes('\n'));
  if (isShort) return <Step from={from} to={to} />;
  return <span>{many(otherLines(from, to), 'line')} changed</span>;
}

function otherLines(from: string, to: string): number {
  const [a, b] = [new Set(from.split('\n')), new Set(to.split('\n'))];
  const missing = (lines: Set<string>, other: Set<string>) =>
    [...lines].filter((line) => !other.has(line)).length;
  return Math.max(missing(b, a), missing(a, b), 1);
}

function Field({ path, from, to, items }: Difference): JSX.Element {
  return (
    <span class="field">
      <span class="soft">{path}</span> {items ? <Items {...items} /> : <Step from={from} to={to} />}
    </span>
  );
}

function Items({ gone, added }: NonNullable<Difference['items']>): JSX.Element {
  if (gone.length + added.length === 0) return <span>reordered</span>;
  const list = (items: readonly string[]) => items.map(unquoted).join(', ');
  return (
    <>
      {gone.length > 0 && <del>− {list(gone)} </del>}
      {added.length > 0 && <ins>+ {list(added)}</ins>}
    </>
  );
}

/** null: there is no such field. */
function Step({
  from,
  to,
}: {
  readonly from: string | null;
  readonly to: string | null;
}): JSX.Element {
  return (
    <>
      {from !== null && <del>{short(from)}</del>}
      {from !== null && to !== null && <span class="soft"> → </span>}
      {to === null ? <span class="soft"> removed</span> : <ins>{short(to)}</ins>}
    </>
  );
}

function short(text: string): string {
  const plain = unquoted(text);
  return plain.length > partMax ? `${plain.slice(0, partMax - 1)}…` : plain || 'empty';
}
