/** A value in one line: its fields, its text, or the Kubernetes object that it holds. */
import type { JSX } from 'preact';
import { useContext, useMemo } from 'preact/hooks';
import { formatOf, mayBeObject, type Value } from '../../../formats/format.ts';
import { fieldsToJson } from '../../../formats/protobuf.ts';
import { mask } from '../../../formats/secrets.ts';
import { size } from '../../../shared/text.ts';
import type { Store } from '../state/store.ts';
import type { Item } from '../state/wire.ts';
import { fields } from '../text/json.ts';
import { decodeValue, Revealed } from './decode.ts';

const lineMax = 200;
const fieldsMax = 8;

interface ValueSummaryProps {
  readonly store: Store;
  readonly item: Item;
  readonly at: number | null;
}

/**
 * Renders the value of a key in a list. A key list has the start of each value, and a list of
 * changes has only names.
 */
export function ValueSummary({ store, item, at }: ValueSummaryProps): JSX.Element | null {
  const { values } = store;
  store.subscribe();
  // In JSON or YAML, an object's kind and name can be anywhere.
  const isEnough = item.bytes && (item.bytes.length === item.size || !mayBeObject(item.text ?? ''));
  const known = isEnough ? item : at === null ? values.of(item) : values.at(item.name, at);
  return known ? <InlineValue value={known} /> : null;
}

export function InlineValue({ value }: { readonly value: Value }): JSX.Element {
  const isRevealed = useContext(Revealed);
  const format = formatOf(value);
  if (format.type === 'kubernetes')
    return (
      <>
        {format.kind}{' '}
        <bdi class="soft">
          {format.namespace && `${format.namespace}/`}
          {format.name}
        </bdi>
      </>
    );
  const decoded = decodeValue(value);
  if (decoded.secret === 'all' && !isRevealed) return <Hidden />;
  if (decoded.type === 'encrypted') return <span class="soft">encrypted ({decoded.provider})</span>;
  if (decoded.type === 'text')
    return <InlineText text={isRevealed ? decoded.text : decoded.masked} />;
  if (decoded.type === 'protobuf')
    return <InlineText text={JSON.stringify(fieldsToJson(decoded.fields.slice(0, fieldsMax)))} />;
  return <span class="soft">{size(value.size)}, binary</span>;
}

export const Hidden = (): JSX.Element => (
  <span class="soft" role="img" aria-label="hidden value">
    {mask}
  </span>
);

function InlineText({ text }: { readonly text: string }): JSX.Element {
  const found = useMemo(() => fields(text), [text]);
  if (text === '') return <span class="soft">(empty)</span>;
  if (!found?.[0]?.path) return <bdi>{text.slice(0, lineMax)}</bdi>;
  return (
    <>
      <span class="soft">{'{'}</span>
      {found.slice(0, fieldsMax).map(({ path, value }, at) => (
        <span key={path}>
          <span class="soft">{`${at > 0 ? ', ' : ''}${path}:`}</span> {value.slice(0, lineMax)}
        </span>
      ))}
      <span class="soft">{found.length > fieldsMax ? ', …}' : '}'}</span>
    </>
  );
}
