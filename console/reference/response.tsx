/** Shows the response to a request that was sent from the reference. */
import type { JSX } from 'preact';
import { needsSignIn } from '../core/service.ts';
import { pretty } from '../pages/keys/text/json.ts';
import { Example } from '../shared/example.tsx';
import { size } from '../shared/text.ts';
import type { StreamedResponse } from './send.ts';

export function ResponseView({ reply }: { readonly reply: StreamedResponse }): JSX.Element {
  const { status, statusText, ms, headers, body } = reply;
  return (
    <div role="status" aria-label="Response">
      <h2 class={status < 400 ? 'ref-good' : 'ref-bad'}>
        {status} {statusText} <span class="soft">in {Math.round(ms)} ms</span>
      </h2>
      {body.length > 0 && <Body body={body} />}
      {status === 401 && (
        <div class="after">
          <button type="button" onClick={() => (needsSignIn.value = true)}>
            Use a token
          </button>
        </div>
      )}
      <details>
        <summary>Headers</summary>
        <dl class="ref-headers">
          {headers.map(([name, value]) => (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ))}
        </dl>
      </details>
    </div>
  );
}

const shownMax = 100_000;

function Body({ body }: { readonly body: Uint8Array<ArrayBuffer> }): JSX.Element {
  const text = textOf(body);
  if (text !== null && text.length <= shownMax) return <Example>{text}</Example>;
  return (
    <div class="after">
      <span>
        {size(body.length)} {text === null ? 'of binary data' : 'of text'}
      </span>
      <button type="button" onClick={() => save(body)}>
        Download
      </button>
    </div>
  );
}

/** Returns null if the body is binary. */
function textOf(body: Uint8Array): string | null {
  try {
    // The last character may be incomplete while the body is streaming.
    const text = new TextDecoder('utf-8', { fatal: true }).decode(body, { stream: true });
    return text.includes('\0') ? null : pretty(text);
  } catch {
    return null;
  }
}

function save(body: Uint8Array<ArrayBuffer>): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([body]));
  link.download = 'response';
  link.click();
  URL.revokeObjectURL(link.href);
}
