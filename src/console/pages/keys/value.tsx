/** A value as a whole: formatted JSON, text, or bytes. */
import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { size } from '../../shared/text.ts';
import { isJson, pretty, tokens } from './json.ts';
import type { Item } from './wire.ts';

/** A browser lays out a longer line for seconds. */
const shownMax = 50_000;
const bytesMax = 4_096;
const bytesInLine = 16;

export function ValueView({ item }: { readonly item: Item | null | undefined }): JSX.Element {
  const [isWhole, setWhole] = useState(false);
  if (!item) return <pre class="value is-loading"> </pre>;
  const { text, bytes } = item;
  if (text === null) return <pre class="value">{dump(bytes ?? new Uint8Array())}</pre>;
  if (text === '') return <p class="hint">The value is empty.</p>;
  if (text.length <= shownMax) return <Coloured text={text} />;
  return (
    <>
      <pre class="value">{isWhole ? text : text.slice(0, shownMax)}</pre>
      {!isWhole && (
        <p class="after">
          <button type="button" onClick={() => setWhole(true)}>
            Show all {size(item.size)}
          </button>
          <span>Only the start of the value is shown.</span>
        </p>
      )}
    </>
  );
}

function Coloured({ text }: { readonly text: string }): JSX.Element {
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

function dump(bytes: Uint8Array): string {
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
