/** Asks for a token when the service wants one. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { Caller } from './core/caller.ts';
import { defaultTenant, go, route } from './core/route.ts';
import {
  adminBase,
  baseOf,
  call,
  cleanToken,
  forgetToken,
  hostTenant,
  keepToken,
  type Refusal,
  root,
  token,
  wantsToken,
} from './core/service.ts';
import { focused } from './shared/focus.ts';
import { tell } from './shared/notes.tsx';

/** Why the link that somebody has followed does not sign in. */
const linkFault = signal('');

/** Signs in by `?link=` in the URL, which works once. */
export async function followLink(): Promise<void> {
  const { tenant, options } = route.peek();
  const { link, ...others } = options;
  if (!link || tenant === null) return;
  go({ options: others }, 'replace');
  try {
    const url = `${baseOf(tenant)}/v1/sign-in`;
    const { token } = await call<{ token: string }>(url, { method: 'POST', body: { link } });
    keepToken(token, false);
  } catch (error) {
    const { code, message } = error as Refusal;
    const text =
      code === 'unauthenticated' ? 'This link has expired or has already been used.' : message;
    // Whoever has signed in already goes on so.
    wantsToken.value = token.peek() === '';
    if (wantsToken.value) linkFault.value = text;
    else tell({ text, isBad: true });
  }
}

/** Nothing that the page has read stays in it. */
export function signOut(): void {
  forgetToken();
  location.reload();
}

export function SignIn({ tenant }: { readonly tenant: string | null }): JSX.Element {
  const [text, setText] = useState('');
  const [isLasting, setLasting] = useState(false);
  const wasRefused = token.value !== '';
  const open = async () => {
    linkFault.value = '';
    if (tenant === defaultTenant) {
      // A path that names no tenant means the one that the token opens.
      const headers = { authorization: `Bearer ${cleanToken(text)}` };
      const own = await call<Caller>(`${root}/v1/me`, { headers }).catch(() => null);
      if (own && own.tenant !== tenant) go({ tenant: own.tenant }, 'replace');
      else if (hostTenant === null && (!own || (own.who === 'operator' && !location.hash))) {
        // An operator's token opens no tenant. API_TOKEN opens all, so it shows them if there are some.
        const asked = call<{ items: unknown[] }>(`${adminBase}/tenants?limit=1`, { headers });
        const listed = await asked.catch(() => null);
        if (listed && (!own || listed.items.length > 0))
          go({ tenant: null, page: 'tenants', path: '', options: {} }, 'replace');
      }
    }
    keepToken(text, isLasting);
  };
  return (
    <main class="page sign-in">
      {tenant === null ? (
        <>
          <h1>Sign in as an operator</h1>
          <p class="lead">Enter an operator token or the deployment’s API_TOKEN.</p>
        </>
      ) : (
        <>
          <h1>Sign in to {tenant === defaultTenant ? 'Quorate' : tenant}</h1>
          <p class="lead">Enter the tenant’s API token or the deployment’s API_TOKEN.</p>
        </>
      )}
      <form
        onSubmit={(event) => {
          event.preventDefault();
          void open();
        }}
      >
        <div class="after">
          <input
            type="password"
            class="mono"
            autocomplete="off"
            aria-label="Token"
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
            ref={focused}
          />
          <button type="submit" class="is-main" disabled={!text.trim()}>
            Sign in
          </button>
        </div>
        <label class="check">
          <input
            type="checkbox"
            checked={isLasting}
            onInput={(event) => setLasting(event.currentTarget.checked)}
          />
          Stay signed in after I close this tab
        </label>
      </form>
      {(wasRefused || linkFault.value) && (
        <p class="fault" role="alert">
          {linkFault.value || 'This token is invalid, has expired, or belongs to another tenant.'}
        </p>
      )}
    </main>
  );
}
