/** The sign-in form, which appears when the service requires a token. */

import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Caller } from './core/caller.ts';
import { hasUnsavedDrafts } from './core/draft-map.ts';
import { currentView, defaultTenant, navigate, route } from './core/route.ts';
import {
  adminBase,
  baseOf,
  call,
  cleanToken,
  forgetToken,
  hostTenant,
  isDevServer,
  needsSignIn,
  type RequestError,
  root,
  saveToken,
  token,
} from './core/service.ts';
import { useBusy } from './shared/busy.ts';
import { confirmAction } from './shared/confirm.tsx';
import { focusOnMount } from './shared/focus.ts';
import { notify } from './shared/toasts.tsx';

/** The reason why a sign-in link failed. */
const linkFault = signal('');

/** Signs in with the single-use `?link=` parameter in the URL, or the `?token=` that `npm start` prints. */
export async function followLink(): Promise<void> {
  const { tenant, options } = route.peek();
  const { link, token: printed, ...others } = options;
  if (printed && isDevServer) {
    navigate({ options: others }, 'replace');
    saveToken(printed, false);
  }
  if (!link || tenant === null) return;
  navigate({ options: others }, 'replace');
  try {
    const url = `${baseOf(tenant)}/v1/sign-in`;
    const { token } = await call<{ token: string }>(url, { method: 'POST', body: { link } });
    saveToken(token, false);
  } catch (error) {
    const { code, message } = error as RequestError;
    const text =
      code === 'unauthenticated' ? 'This link has expired or has already been used.' : message;
    // A user who is already signed in stays signed in.
    needsSignIn.value = token.peek() === '';
    if (needsSignIn.value) linkFault.value = text;
    else notify({ text, isError: true });
  }
}

/** Reloads the page, so that none of the loaded data stays in it. */
export async function signOut(): Promise<void> {
  const action = 'Discard changes and sign out';
  const detail = 'You have unsaved changes, which are discarded when you sign out.';
  if (hasUnsavedDrafts() && !(await confirmAction({ action, detail, tenant: null }))) return;
  forgetToken();
  location.reload();
}

/** Leaves `default` for the token's own tenant or, in the console, for an operator's list of tenants. */
async function goHome(text: string, isConsole: boolean): Promise<void> {
  const origin = currentView();
  const headers = { authorization: `Bearer ${cleanToken(text)}` };
  const get = <T,>(url: string) => call<T>(url, { headers, signal: origin }).catch(() => null);
  // A path without a tenant refers to the token's own tenant.
  const me = await get<Caller>(`${root}/v1/me`);
  if (me && me.tenant !== defaultTenant) return navigate({ tenant: me.tenant }, 'replace');
  if (!isConsole || hostTenant !== null || (me && (me.who !== 'operator' || location.hash))) return;
  // An operator token has no access to a tenant's pages. API_TOKEN goes to the list if it has tenants.
  const listed = await get<{ items: unknown[] }>(`${adminBase}/tenants?limit=1`);
  if (listed && (!me || listed.items.length > 0))
    navigate({ tenant: null, page: 'tenants', path: '', options: {} }, 'replace');
}

interface SignInProps {
  readonly tenant: string | null;
  /** The reference shows this form too, but has none of the console's pages. */
  readonly isConsole?: boolean;
}

export function SignIn({ tenant, isConsole = false }: SignInProps): JSX.Element {
  const [text, setText] = useState('');
  const [isPersistent, setPersistent] = useState(false);
  const [isBusy, run] = useBusy();
  const wasRefused = token.value !== '';
  // A link without a tenant leads to `default`, which refuses tokens that are valid elsewhere.
  const [isChecking, setChecking] = useState(isConsole && wasRefused && tenant === defaultTenant);
  useEffect(() => {
    if (isChecking) void goHome(token.peek(), true).then(() => setChecking(false));
  }, []);
  const signIn = async () => {
    linkFault.value = '';
    if (tenant === defaultTenant) await goHome(text, isConsole);
    saveToken(text, isPersistent);
  };
  if (isChecking) return <p class="hint is-loading">Loading…</p>;
  return (
    <main class="page sign-in">
      {tenant === null ? (
        <>
          <h1>Sign in as an operator</h1>
          {isDevServer ? (
            <p class="lead">
              Enter the token that npm start printed, or the QUORATE_API_TOKEN that you set.
            </p>
          ) : (
            <p class="lead">
              Enter an operator token or the deployment’s QUORATE_API_TOKEN. If the deployment has
              none yet,{' '}
              <a class="link" href="../docs/#/access/">
                set QUORATE_API_TOKEN
              </a>{' '}
              first.
            </p>
          )}
        </>
      ) : (
        <>
          <h1>Sign in to {tenant === defaultTenant ? 'Quorate' : tenant}</h1>
          <p class="lead">Enter the tenant’s API token or the deployment’s QUORATE_API_TOKEN.</p>
        </>
      )}
      <form
        onSubmit={(event) => {
          event.preventDefault();
          run(signIn);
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
            ref={focusOnMount}
          />
          <button type="submit" class="is-main" disabled={isBusy || !text.trim()}>
            Sign in
          </button>
        </div>
        <label class="check">
          <input
            type="checkbox"
            checked={isPersistent}
            onInput={(event) => setPersistent(event.currentTarget.checked)}
          />
          Stay signed in after I close this tab
        </label>
      </form>
      {(wasRefused || linkFault.value) && (
        <p class="fault" role="alert">
          {linkFault.value ||
            `This token is invalid, has expired, or has no access to ${tenant ?? 'the admin API'}.`}
        </p>
      )}
    </main>
  );
}
