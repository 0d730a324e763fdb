/** Shows a full value as formatted JSON, text, a decoded object or bytes. */
import type { JSX } from 'preact';
import { useContext, useMemo, useState } from 'preact/hooks';
import { fieldsToJson } from '../../../formats/protobuf.ts';
import { mask } from '../../../formats/secrets.ts';
import { Choice } from '../../../shared/choice.tsx';
import { size } from '../../../shared/text.ts';
import { isJson, pretty, tokens } from '../text/json.ts';
import { type DecodedValue, decodeValue, editableText, Revealed } from './decode.ts';
import { FieldTree, Yaml } from './decoded.tsx';
import './value.css';
import type { Item } from '../state/wire.ts';

/** A browser needs seconds to lay out a longer line. */
const shownMax = 50_000;
/** Longer YAML is cut off like any other text. */
const yamlMax = 100_000;
const bytesMax = 4_096;
const bytesInLine = 16;

export function ValueView({ item }: { readonly item: Item | null | undefined }): JSX.Element {
  const isRevealed = useContext(Revealed);
  const decoded = item && decodeValue(item);
  if (!item || !decoded || decoded.type === 'loading') return <pre class="value is-loading"> </pre>;
  if (decoded.secret === 'all' && !isRevealed) return <HiddenValue />;
  switch (decoded.type) {
    case 'text':
      return <Text text={isRevealed ? decoded.text : decoded.masked} bytes={item.size} />;
    case 'kubernetes':
    case 'protobuf':
      return <Decoded item={item} decoded={decoded} />;
    case 'encrypted':
      return (
        <>
          <p class="hint">
            The Kubernetes API server encrypted this value with the provider {decoded.provider}. Use
            kubectl to read it.
          </p>
          <Bytes item={item} />
        </>
      );
    case 'bytes':
      return <Bytes item={item} />;
  }
}

/** The text that a side-by-side comparison shows. Returns null if the value has none. */
export function comparedText(item: Item, isRevealed: boolean): string | null {
  const decoded = decodeValue(item);
  if (decoded.secret === 'all' && !isRevealed) return null;
  if (decoded.type === 'text') return pretty(isRevealed ? decoded.text : decoded.masked, 0);
  if (decoded.type === 'protobuf') return JSON.stringify(fieldsToJson(decoded.fields), null, 2);
  if (decoded.type !== 'kubernetes') return null;
  return decoded.tools.yamlOf(decoded.object[isRevealed ? 'revealed' : 'masked']).trimEnd();
}

interface RevealProps {
  readonly isRevealed: boolean;
  readonly onChange: (isRevealed: boolean) => void;
}

export function Reveal({ isRevealed, onChange }: RevealProps): JSX.Element {
  return (
    <div class="reveal">
      <span>Secret values are {isRevealed ? 'visible' : 'hidden'}.</span>
      <button type="button" class="framed" onClick={() => onChange(!isRevealed)}>
        {isRevealed ? 'Hide' : 'Reveal'}
      </button>
    </div>
  );
}

const HiddenValue = (): JSX.Element => <pre class="value is-hidden">{mask}</pre>;

const Bytes = ({ item }: { readonly item: Item }): JSX.Element => (
  <pre class="value">{hexDump(item.bytes ?? new Uint8Array())}</pre>
);

interface DecodedProps {
  readonly item: Item;
  readonly decoded: Extract<DecodedValue, { type: 'kubernetes' | 'protobuf' }>;
}

function Decoded({ item, decoded }: DecodedProps): JSX.Element {
  const isRevealed = useContext(Revealed);
  const [view, setView] = useState<'decoded' | 'stored'>('decoded');
  const [hasManagedFields, setManagedFields] = useState(false);
  const yaml = useMemo(() => {
    if (decoded.type !== 'kubernetes') return '';
    const object = decoded.object[isRevealed ? 'revealed' : 'masked'];
    return decoded.tools.yamlOf(object, { resourceVersion: item.revision, hasManagedFields });
  }, [decoded, item.revision, isRevealed, hasManagedFields]);
  const json = editableText(item);
  const content = () => {
    if (view === 'decoded')
      return decoded.type === 'protobuf' ? (
        <FieldTree fields={decoded.fields} />
      ) : yaml.length > yamlMax ? (
        <Text text={yaml} bytes={yaml.length} />
      ) : (
        <Yaml text={yaml} />
      );
    if (decoded.secret !== 'nothing' && !isRevealed) return <HiddenValue />;
    return json === null ? <Bytes item={item} /> : <Text text={json} bytes={item.size} />;
  };
  return (
    <>
      <div class="value-bar">
        <Choice
          name="Format"
          options={[
            ['decoded', yaml ? 'YAML' : 'Fields'],
            ['stored', json === null ? 'Bytes' : 'JSON'],
          ]}
          value={view}
          onChange={setView}
        />
        {yaml && view === 'decoded' && (
          <label class="check">
            <input
              type="checkbox"
              checked={hasManagedFields}
              onInput={() => setManagedFields(!hasManagedFields)}
            />
            Show managed fields
          </label>
        )}
      </div>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it */}
      <section class="value-scroll" aria-label="Decoded value" tabIndex={0}>
        {content()}
      </section>
    </>
  );
}

function Text({ text, bytes }: { readonly text: string; readonly bytes: number }): JSX.Element {
  const [isWhole, setWhole] = useState(false);
  if (text === '') return <p class="hint">The value is empty.</p>;
  if (text.length <= shownMax) return <SyntaxHighlighted text={text} />;
  return (
    <>
      <pre class="value">{isWhole ? text : text.slice(0, shownMax)}</pre>
      {!isWhole && (
        <p class="after">
          <button type="button" onClick={() => setWhole(true)}>
            Show all {size(bytes)}
          </button>
          <span>Only the start of the value is shown.</span>
        </p>
      )}
    </>
  );
}

function SyntaxHighlighted({ text }: { readonly text: string }): JSX.Element {
  const parts = useMemo(() => (isJson(text) ? tokens(pretty(text)) : null), [text]);
  return (
    <pre class="value">
      {parts
        ? parts.map(({ kind, text }, at) =>
            kind === 'space' ? (
              text
            ) : (
              <span key={at} class={`json-${kind}`}>
                {text}
              </span>
            ),
          )
        : text}
    </pre>
  );
}

function hexDump(bytes: Uint8Array): string {
  const lines: string[] = [];
  for (let at = 0; at < Math.min(bytes.length, bytesMax); at += bytesInLine) {
    const part = Array.from(bytes.subarray(at, at + bytesInLine));
    const codes = part.map((byte) => byte.toString(16).padStart(2, '0')).join(' ');
    const text = part.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : '·'));
    lines.push(
      `${at.toString(16).padStart(6, '0')}  ${codes.padEnd(3 * bytesInLine - 1)}  ${text.join('')}`,
    );
  }
  if (bytes.length > bytesMax) lines.push(`… ${size(bytes.length)} in total`);
  return lines.join('\n');
}
