/** How to connect to the tenant, for each kind of client. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { KeyRange } from '../../core/caller.ts';
import type { PageProps } from '../../core/page-props.ts';
import { hrefOf } from '../../core/route.ts';
import { baseOf, root, token } from '../../core/service.ts';
import { Choice } from '../../shared/choice.tsx';
import { Example } from '../../shared/example.tsx';
import { notify } from '../../shared/toasts.tsx';
import { snippetsFor } from './snippets.ts';

type Client = keyof ReturnType<typeof snippetsFor>;

/** Returns a key in the range, because a token may be limited to it. */
function exampleKey(range: KeyRange = { prefix: '' }): string {
  if (range.key_encoding) return 'greeting';
  return 'key' in range ? range.key : `${'prefix' in range ? range.prefix : range.start}greeting`;
}

export function Connect({ tenant, caller }: PageProps): JSX.Element {
  const [client, setClient] = useState<Client>('curl');
  // Only an open deployment serves anonymous callers.
  const needsToken = caller ? caller.who !== '' : token.value !== '';
  const isReadOnly = caller?.scope === 'read';
  const canCreateTokens = caller?.scope === 'admin' || caller?.scope === 'operator';
  const key = exampleKey(caller?.write[0] ?? caller?.read[0]);
  const snippets = snippetsFor({ root, base: baseOf(tenant), tenant, needsToken, isReadOnly, key });
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(snippets[client]);
      notify({ text: 'Copied.' });
    } catch {
      // Pages served over plain HTTP have no clipboard.
      const example = document.querySelector('.connect .example');
      if (example) getSelection()?.selectAllChildren(example);
      notify({ text: 'The snippet is selected. Press Ctrl+C or ⌘C to copy it.' });
    }
  };
  return (
    <section aria-labelledby="connect">
      <div class="board-heading">
        <h2 id="connect">Connect</h2>
        {needsToken && !canCreateTokens && (
          <p>
            Set <code>TOKEN</code> to your API token.
          </p>
        )}
        {needsToken && canCreateTokens && (
          <p>
            Set <code>TOKEN</code> to an API token from the{' '}
            <a class="link" href={hrefOf({ tenant, page: 'access', path: '', options: {} })}>
              Access page
            </a>
            .
          </p>
        )}
      </div>
      <div class="card connect">
        <div class="connect-bar">
          <Choice<Client>
            name="Client"
            options={(Object.keys(snippets) as Client[]).map((name) => [name, name])}
            value={client}
            onChange={setClient}
          />
          <button type="button" class="framed" onClick={() => void copy()}>
            Copy
          </button>
        </div>
        <Example>{snippets[client]}</Example>
      </div>
      {(client === 'TypeScript' || client === 'Worker') && (
        <p class="soft">
          <a class="link" href="../docs/#/client/install-only-the-client">
            Install quorate-client
          </a>{' '}
          first.
        </p>
      )}
    </section>
  );
}
