/**
 * Shows the request as code, the button that sends it, and the response. An example response is
 * shown until the request is sent.
 */
import type { JSX } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { failureText } from '../core/outcome.ts';
import { hrefOf } from '../core/route.ts';
import { token } from '../core/service.ts';
import { pretty } from '../pages/keys/text/json.ts';
import { Choice } from '../shared/choice.tsx';
import { Example } from '../shared/example.tsx';
import { confirmRequest } from './confirm-request.ts';
import type { Call } from './document.ts';
import { clientSnippet, curlSnippet, fetchSnippet, type Request } from './request.ts';
import { ResponseView } from './response.tsx';
import { type StreamedResponse, send } from './send.ts';
import { routeTo } from './sidebar.tsx';

interface TryRequestProps {
  readonly call: Call;
  readonly tenant: string;
  readonly request: Request;
}

type Language = 'curl' | 'client' | 'fetch';

export function TryRequest({ call, tenant, request }: TryRequestProps): JSX.Element {
  const [language, setLanguage] = useState<Language>('curl');
  const [reply, setReply] = useState<StreamedResponse | null>(null);
  const [fault, setFault] = useState('');
  const inFlight = useRef<AbortController | null>(null);
  const [isBusy, setBusy] = useState(false);
  // A response belongs to the tenant and the token of its request.
  useLayoutEffect(() => {
    setReply(null);
    setFault('');
    return () => {
      inFlight.current?.abort();
      inFlight.current = null;
    };
  }, [tenant, token.value]);
  const run = async () => {
    if (request.fault) return setFault(request.fault);
    if (call['x-destructive'] && !(await confirmRequest(call, request, tenant))) return;
    const controller = new AbortController();
    inFlight.current = controller;
    setBusy(true);
    setFault('');
    setReply(null);
    try {
      await send(request, controller.signal, (update) => {
        if (inFlight.current === controller) setReply(update);
      });
    } catch (error) {
      const isWrite = request.method !== 'GET';
      // Stopping a write does not take it back.
      if (inFlight.current === controller && (isWrite || !controller.signal.aborted))
        setFault(isWrite ? failureText(error, 'The request', '') : (error as Error).message);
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
          <Example>{clientSnippet(tenant, inClient.source)}</Example>
          <p class="hint">
            This example does not use the values in the form. The{' '}
            <a href={hrefOf(routeTo('client'))}>client library</a> retries requests when that is
            safe.
          </p>
        </>
      ) : (
        <Example>{language === 'curl' ? curlSnippet(shown) : fetchSnippet(shown)}</Example>
      )}
      <div class="after">
        {isBusy ? (
          <button type="button" onClick={() => inFlight.current?.abort()}>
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
      {reply ? <ResponseView reply={reply} /> : <ExampleResponse call={call} />}
    </section>
  );
}

/** Reformats a JSON body to fit in the column next to the description. */
const narrow = (request: Request): Request => ({
  ...request,
  body: typeof request.body === 'string' ? pretty(request.body, 52) : request.body,
});

/** Shows the response that a new tenant returns for the example. */
function ExampleResponse({ call }: { readonly call: Call }): JSX.Element | null {
  for (const [status, { content = {} }] of Object.entries(call.responses))
    for (const { 'x-example': stream, example = stream } of Object.values(content))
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
