/**
 * Sends requests to the service that served this page, with the user's token. A page uses either
 * `call` or the client library (`clientOf`).
 */
import { signal } from '@preact/signals';
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';
import { parse } from '../../client/transport/shape.ts';
import { stateCodes } from './state-codes.ts';

/** The service's base URL, such as `https://kv.example.com`, including any path prefix. */
export const root = new URL('..', location.href).href.replace(/\/$/, '');
/**
 * The tenant that this host is dedicated to, or null. Paths on such a host do not name the tenant.
 */
export const hostTenant = document.documentElement.dataset.tenant ?? null;
/** Whether `npm start` serves this page (scripts/dev/worker.ts). */
export const isDevServer = 'dev' in document.documentElement.dataset;

/** Returns the base URL of a tenant's API. */
export const baseOf = (tenant: string): string =>
  tenant === hostTenant ? root : `${root}/t/${tenant}`;

/** The base URL of the admin API. */
export const adminBase = `${root}/admin`;

/** The token's key in `sessionStorage` and `localStorage`. */
const tokenStorageKey = 'quorate-token';

export const token = signal(
  sessionStorage.getItem(tokenStorageKey) ?? localStorage.getItem(tokenStorageKey) ?? '',
);

/**
 * Keeps only printable ASCII, because a header allows nothing else and pasted text may contain
 * invisible characters.
 */
export const cleanToken = (text: string): string => text.replace(/[^\x21-\x7e]/g, '');

/**
 * A persistent token applies to all tabs until the user signs out. Otherwise it lasts until this
 * tab is closed, and other tabs keep their own.
 */
export function saveToken(text: string, isPersistent: boolean): void {
  // The token must not be empty in between, here or in another tab, because that would end the session.
  if (isPersistent) sessionStorage.removeItem(tokenStorageKey);
  else if (needsSignIn.peek()) localStorage.removeItem(tokenStorageKey);
  const value = cleanToken(text);
  (isPersistent ? localStorage : sessionStorage).setItem(tokenStorageKey, value);
  token.value = value;
  needsSignIn.value = false;
}

export function forgetToken(): void {
  sessionStorage.removeItem(tokenStorageKey);
  localStorage.removeItem(tokenStorageKey);
  token.value = '';
}

/**
 * Calls `listener` when the user signs out or another token takes over, also from another tab.
 * Signing in with the same token continues the session.
 */
export function onSessionEnd(listener: () => void): void {
  let previous = token.peek();
  token.subscribe((current) => {
    if (previous !== '' && current !== previous) listener();
    previous = current;
  });
}

// The user has signed in or out in another tab.
addEventListener('storage', ({ key, newValue }) => {
  if (key === tokenStorageKey && sessionStorage.getItem(tokenStorageKey) === null)
    token.value = newValue ?? '';
});

/**
 * The time since which the service has been unreachable, or null if the last request reached it.
 */
export const lostSinceMs = signal<number | null>(null);
/** Whether the user must sign in, because the token is missing or was rejected. */
export const needsSignIn = signal(false);

/**
 * Increases whenever the tenant's state may have changed. The banner checks the state each time.
 */
export const recheckCount = signal(0);

export function recheckTenant(): void {
  recheckCount.value = recheckCount.peek() + 1;
}

export function setReachable(isReachable: boolean): void {
  if (isReachable) lostSinceMs.value = null;
  else lostSinceMs.value ??= Date.now();
}

/**
 * An error response or a network failure (`unreachable`). docs/reference/rest.md lists the values of `code`.
 */
export class RequestError extends Error {
  readonly status: number;
  readonly code: string;
  /** The parsed response body. */
  readonly data: unknown;

  constructor(status: number, code: string, message: string, data: unknown = null) {
    super(message);
    this.status = status;
    this.code = code;
    this.data = data;
  }
}

/** Returns whether the same request may succeed later. */
export const isRetryable = ({ status }: RequestError): boolean =>
  status === 0 || status === 429 || status >= 500;

/** Returns the error for a request that got no response, and reports a lost connection. */
export function noResponse(abortSignal: AbortSignal | undefined): RequestError {
  if (abortSignal?.aborted) return new RequestError(0, 'aborted', 'The request was canceled.');
  setReachable(false);
  return new RequestError(0, 'unreachable', 'The service is unreachable.');
}

export interface RequestOptions {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Sent as JSON. */
  readonly body?: unknown;
  readonly signal?: AbortSignal;
}

/** `url` begins with `baseOf(tenant)` or `adminBase`. */
export async function call<T>(url: string, options: RequestOptions = {}): Promise<T> {
  return (await send<T>(url, options)).data;
}

/** Like `call`. `isPending`: the change was accepted, but has not taken effect yet. */
export async function send<T>(
  url: string,
  options: RequestOptions,
): Promise<{ data: T; isPending: boolean; headers: Headers }> {
  const { method = 'GET', body, signal: abortSignal } = options;
  const headers = new Headers({ accept: 'application/json', ...options.headers });
  const sentToken = token.peek();
  if (sentToken && !headers.has('authorization'))
    headers.set('authorization', `Bearer ${sentToken}`);
  if (body !== undefined) headers.set('content-type', 'application/json');
  const sent = body === undefined ? null : JSON.stringify(body);
  let response: Response;
  let text: string;
  try {
    response = await fetch(url, { method, headers, body: sent, signal: abortSignal ?? null });
    text = await response.text();
  } catch {
    throw noResponse(abortSignal);
  }
  setReachable(true);
  // The user may have entered another token while the request was in flight.
  if (response.status === 401 && sentToken === token.peek()) needsSignIn.value = true;
  const data = parse(text) ?? null;
  if (response.ok)
    return { data: data as T, isPending: response.status === 202, headers: response.headers };
  // `/v3` has a message instead of the detail.
  const problem = (data ?? {}) as { code?: string; detail?: string; message?: string };
  const { code = '' } = problem;
  if (stateCodes.includes(code) && !url.endsWith('/v1/overview')) recheckTenant();
  const message =
    problem.detail || problem.message || `${response.status} ${response.statusText}`.trim();
  throw new RequestError(response.status, code, message, data);
}

export function clientOf(tenant: string, onEvent?: ConnectOptions['onEvent']): Client {
  return connect(baseOf(tenant), {
    token: () => token.peek() || undefined,
    timeout: '15s',
    ...(onEvent && { onEvent }),
  });
}
