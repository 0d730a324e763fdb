/** The request as code, the button that sends it, and its answer: an example until there is one. */
import type { JSX } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { hrefOf } from '../core/route.ts';
import { pretty } from '../pages/keys/json.ts';
import { Choice } from '../shared/choice.tsx';
import { confirmAction } from '../shared/confirm.tsx';
import { Example } from '../shared/example.tsx';
import type { Call } from './document.ts';
import { Answered } from './reply.tsx';
import { clientOf, curlOf, fetchOf, type Request } from './request.ts';
import { type Reply, send } from './send.ts';
import { placeOf } from './side.tsx';

interface TrialProps {
  readonly call: Call;
  readonly tenant: string;
  readonly request: Request;
}

type Language = 'curl' | 'client' | 'fetch';

export function Trial({ call, tenant, request }: TrialProps): JSX.Element {
  const [language, setLanguage] = useState<Language>('curl');
  const [reply, setReply] = useState<Reply | null>(null);
  const [fault, setFault] = useState('');
  const under = useRef<AbortController | null>(null);
  const [isBusy, setBusy] = useState(false);
  useEffect(() => () => under.current?.abort(), []);
  const run = async () => {
    const detail = `This sends a real request, which can delete data: ${request.method} ${request.url}`;
    if (isDestructive(call) && !(await confirmAction({ action: 'Send request', detail }))) return;
    const over = new AbortController();
    under.current = over;
    setBusy(true);
    setFault('');
    setReply(null);
    try {
      await send(request, over.signal, setReply);
    } catch (error) {
      if (!over.signal.aborted)
        setFault(
          error instanceof TypeError ? 'The service is unreachable.' : (error as Error).message,
        );
    }
    setBusy(false);
  };
  const shown = request.isJson ? narrow(request) : request;
  const inClient = call['x-codeSamples'].find(({ lang }) => lang === 'JavaScript');
  const languages = [
    ['curl', 'curl'],
    ...(inClient ? [['client', 'Client library'] as const] : []),
    ['fetch', 'fetch'],
  ] as const;
  return (
    <section class="ref-trial" aria-label="Request and response">
      <Choice name="Language" options={languages} value={language} onChange={setLanguage} />
      {language === 'client' && inClient ? (
        <>
          <Example>{clientOf(tenant, inClient.source)}</Example>
          <p class="hint">
            This example does not use the values in the form. The{' '}
            <a href={hrefOf(placeOf('client'))}>client library</a> retries requests when that is
            safe.
          </p>
        </>
      ) : (
        <Example>{language === 'curl' ? curlOf(shown) : fetchOf(shown)}</Example>
      )}
      <div class="after">
        {isBusy ? (
          <button type="button" onClick={() => under.current?.abort()}>
            Stop
          </button>
        ) : (
          <button type="button" class="is-main" onClick={() => void run()}>
            Send
          </button>
        )}
      </div>
      {fault && (
        <p class="fault" role="alert">
          {fault}
        </p>
      )}
      {reply ? <Answered reply={reply} /> : <Expected call={call} />}
    </section>
  );
}

const isDestructive = ({ method, path }: Call): boolean =>
  method === 'DELETE' ||
  (method !== 'GET' && /\/(txn|revert|compact|recover|restore|purge|snapshot)$/.test(path));

/** JSON in lines that fit beside the description. */
const narrow = (request: Request): Request => ({
  ...request,
  body: typeof request.body === 'string' ? pretty(request.body, 52) : request.body,
});

/** What a new tenant answers to the example. */
function Expected({ call }: { readonly call: Call }): JSX.Element | null {
  for (const [status, { content = {} }] of Object.entries(call.responses))
    for (const { example } of Object.values(content))
      if (example !== undefined)
        return (
          <>
            <h2>Example response ({status})</h2>
            <Example>
              {typeof example === 'string' ? example.trim() : pretty(JSON.stringify(example))}
            </Example>
          </>
        );
  return null;
}
