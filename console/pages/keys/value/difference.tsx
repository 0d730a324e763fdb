/** Summarizes the difference between two values in one line. */
import type { JSX } from 'preact';
import { useContext, useMemo } from 'preact/hooks';
import type { Value } from '../../../formats/format.ts';
import type { FieldChange } from '../../../formats/kubernetes.ts';
import { fieldsToJson } from '../../../formats/protobuf.ts';
import { pluralize } from '../../../shared/text.ts';
import { isSameValue } from '../state/wire.ts';
import { compact, type Difference, differences, unquoted } from '../text/json.ts';
import { type DecodedValue, decodeValue, Revealed } from './decode.ts';

const fieldsMax = 3;
const shortMax = 60;
const partMax = 40;

export function ValueDifference({ from, to }: { from: Value; to: Value }): JSX.Element | null {
  const isRevealed = useContext(Revealed);
  const [before, after] = [decodeValue(from), decodeValue(to)];
  return useMemo(() => {
    if (isSameValue(from, to)) return <span class="soft">value unchanged</span>;
    if (before.type === 'loading' || after.type === 'loading') return null;
    const isHidden = (secrecy: DecodedValue['secret']) =>
      !isRevealed && (before.secret === secrecy || after.secret === secrecy);
    if (isHidden('all')) return <span>secret value changed</span>;
    if (before.type === 'kubernetes' && after.type === 'kubernetes')
      return <Changes changes={after.tools.changesOf(before.object, after.object, isRevealed)} />;
    if (after.type === 'encrypted') return <span>encrypted value changed</span>;
    if (!isHidden('fields')) return <DifferenceText from={textIn(before)} to={textIn(after)} />;
    if (before.type !== 'text' || after.type !== 'text') return <span>value changed</span>;
    const all = differences(before.text, after.text);
    const visible = differences(before.masked, after.masked);
    if (!all?.length || !visible) return <span>value changed</span>;
    const hidden = (path: string): Difference => ({ path, from: null, to: null, items: null });
    const fields = all.map(
      ({ path }) => visible.find((difference) => difference.path === path) ?? hidden(path),
    );
    return <Fields fields={fields} />;
  }, [before, after, isRevealed]);
}

function textIn(decoded: DecodedValue): string | null {
  if (decoded.type === 'protobuf') return JSON.stringify(fieldsToJson(decoded.fields));
  return decoded.type === 'text' ? decoded.text : null;
}

function Changes({ changes }: { readonly changes: readonly FieldChange[] }): JSX.Element {
  if (changes.length === 0) return <span class="soft">no fields changed</span>;
  return (
    <>
      {changes.slice(0, fieldsMax).map(({ path, label, from, to }) => (
        <span class="field" key={path.join()} title={path.join('.')}>
          <span class="soft">{label}:</span> <ValueTransition from={from} to={to} />
        </span>
      ))}
      <More fields={changes.length} />
    </>
  );
}

export function DifferenceText(props: { from: string | null; to: string | null }): JSX.Element {
  const { from, to } = props;
  const fields = useMemo(() => (from && to ? differences(from, to) : null), [from, to]);
  if (from === null || to === null) return <span>binary value changed</span>;
  if (from === to) return <span class="soft">value unchanged</span>;
  if (fields?.length === 0)
    return (
      <span class="soft">{compact(from) === compact(to) ? 'whitespace' : 'structure'} changed</span>
    );
  if (fields) return <Fields fields={fields} />;
  const isShort = [from, to].every(
    (text) => text.length < shortMax && !text.trimEnd().includes('\n'),
  );
  const visible = (text: string) => text.replace(/\r?\n/g, '↵');
  if (isShort) return <ValueTransition from={visible(from)} to={visible(to)} />;
  return <span>{pluralize(countChangedLines(from, to), 'line')} changed</span>;
}

function countChangedLines(from: string, to: string): number {
  const [a, b] = [new Set(from.split('\n')), new Set(to.split('\n'))];
  const missing = (lines: Set<string>, other: Set<string>) =>
    [...lines].filter((line) => !other.has(line)).length;
  return Math.max(missing(b, a), missing(a, b), 1);
}

function Fields({ fields }: { readonly fields: readonly Difference[] }): JSX.Element {
  return (
    <>
      {fields.slice(0, fieldsMax).map((field) => (
        <Field key={field.path} {...field} />
      ))}
      <More fields={fields.length} />
    </>
  );
}

const More = ({ fields }: { readonly fields: number }): JSX.Element | null =>
  fields > fieldsMax ? <span class="soft">and {fields - fieldsMax} more</span> : null;

function Field({ path, from, to, items }: Difference): JSX.Element {
  return (
    <span class="field">
      {path && <span class="soft">{path}: </span>}
      {items ? <Items {...items} /> : <ValueTransition from={from} to={to} />}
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

/**
 * `from` or `to` is null if the field does not exist on that side. Both are null if a hidden value
 * changed.
 */
function ValueTransition({
  from,
  to,
}: {
  readonly from: string | null;
  readonly to: string | null;
}): JSX.Element {
  if (from === null && to === null) return <span>changed</span>;
  const start = sharedPath(from ?? '', to ?? '');
  return (
    <>
      {from !== null && <del>{abbreviate(from, start)}</del>}
      {from !== null && to !== null && <span class="soft"> → </span>}
      {to === null ? <span class="soft"> removed</span> : <ins>{abbreviate(to, start)}</ins>}
    </>
  );
}

/** The length of the path that two long values share, such as the registry of an image. */
function sharedPath(from: string, to: string): number {
  const [a, b] = [unquoted(from), unquoted(to)];
  if (Math.max(a.length, b.length) <= partMax) return 0;
  let shared = 0;
  while (shared < a.length && a[shared] === b[shared]) shared++;
  return a.slice(0, shared).lastIndexOf('/') + 1;
}

function abbreviate(text: string, start: number): string {
  const plain = (start > 0 ? '…/' : '') + unquoted(text).slice(start);
  return plain.length > partMax ? `${plain.slice(0, partMax - 1)}…` : plain || 'empty';
}
