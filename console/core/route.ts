/**
 * The current view, as a URL that can be shared. `#/t/acme/keys/config/mail?at=720` is a page of a
 * tenant with its selection, and `#/tenants/acme` is a page of the deployment.
 *
 * The whole route is in the URL fragment, so key names never reach a server's log.
 */
import { computed, signal } from '@preact/signals';
import { keyInHash, keyOfHash } from './names.ts';
import { hostTenant } from './service.ts';

export interface Route {
  /** Null on a page about the deployment. */
  readonly tenant: string | null;
  /** The name of a page in pages.ts. */
  readonly page: string;
  /**
   * The selection: a key, a folder with its trailing slash, or a tenant. Empty if nothing is
   * selected.
   */
  readonly path: string;
  /** Additional page-specific query parameters. */
  readonly options: Readonly<Record<string, string>>;
}

export const defaultTenant = 'default';

export const route = signal(parseLocation());

/** Navigates. `options` replaces the URL's options, which are kept if it is omitted. */
export function navigate(change: Partial<Route>, mode: 'push' | 'replace' = 'push'): void {
  const next = { ...route.peek(), ...change };
  if (hrefOf(next) === hrefOf(route.peek())) return;
  history[mode === 'push' ? 'pushState' : 'replaceState'](null, '', hrefOf(next));
  route.value = next;
}

/** The tenant, the page and the selection. Options, such as the revision, don't start a new view. */
export const view = computed(() => hrefOf({ ...route.value, options: {} }));

let viewController = new AbortController();
view.subscribe(() => {
  viewController.abort();
  viewController = new AbortController();
});

/**
 * Returns a signal that is aborted when the user leaves the current view. An action takes it before
 * its first request. Once it is aborted, the action must not navigate or open a dialog.
 */
export const currentView = (): AbortSignal => viewController.signal;

/** Returns the `href` of a route. Real links can also be opened in another tab. */
export function hrefOf({ tenant, page, path, options }: Route): string {
  const query = new URLSearchParams(options).toString();
  const pathname = tenant === null ? page : `t/${tenant}/${page}`;
  return `#/${pathname}/${keyInHash(path)}${query && `?${query}`}`;
}

function parseLocation(): Route {
  const [pathname = '', query = ''] = location.hash.slice(2).split('?');
  const parts = pathname.split('/');
  const isTenantPage = parts[0] === 't' || pathname === '';
  const [, tenant = ''] = parts;
  const rest = parts.slice(isTenantPage ? 3 : 1).join('/');
  return {
    tenant: isTenantPage ? tenant || hostTenant || defaultTenant : null,
    page: (isTenantPage ? parts[2] : parts[0]) || 'keys',
    path: keyOfHash(rest),
    options: Object.fromEntries(new URLSearchParams(query)),
  };
}

// This also fires when the user edits the URL.
addEventListener('popstate', () => {
  route.value = parseLocation();
});
