import { defaultTenant } from '../../common/protocol/member.ts';
import type { Selector } from '../../control/tenants/verdict.ts';
import type { Credentials } from '../../group/credentials.ts';
import type { OnlyTenant } from '../env.ts';
import { subdomainOf } from './host.ts';

/** The parsed URL of a request. */
export interface Site {
  /** The tenant's name, which is not its id. */
  readonly name: string;
  /** Set if the application has selected the tenant by its ID. The name is then empty. */
  readonly id?: string;
  /**
   * The percent-encoded path after the tenant prefix, such as `/v1/kv/greeting`. Empty if the URL
   * is outside the router's mount path.
   */
  readonly path: string;
  /** Percent-encoded, without `?`. */
  readonly query: string;
  /** The prefix before `path`: empty, `/kv`, `/t/acme` or `/kv/t/acme`. */
  readonly base: string;
  /** The request has the option `onlyTenant`, so it may not see or manage the deployment. */
  readonly isConfined?: true;
  /** The credentials of the application's grant. They replace any that the request presents. */
  readonly granted?: Credentials | undefined;
}

export interface NamedSite extends Site {
  /**
   * The part of the URL that names the tenant. Null if none does, which selects the default tenant.
   */
  readonly namedBy: 'path' | 'host' | null;
}

/**
 * Parses a request's URL. No other code does, so that all handlers agree on its meaning. `prefix`
 * is the router's mount path. The subdomains of `domain` are tenants' own hosts. Every path on such
 * a host belongs to its tenant, so none can reach another tenant.
 */
export function siteOf(url: string, prefix: string, domain: string | undefined): NamedSite {
  const fullPath = rawPath(url);
  const isMounted = fullPath === prefix || fullPath.startsWith(`${prefix}/`);
  // The mount path may be requested without a trailing slash.
  const path = isMounted ? withoutExtraSlashes(fullPath.slice(prefix.length) || '/') : '';
  const query = rawQuery(url);
  const host = domain ? subdomainOf(url, domain) : null;
  if (host !== null) return { name: host, namedBy: 'host', path, query, base: prefix };
  if (!path.startsWith('/t/'))
    return { name: defaultTenant, namedBy: null, path, query, base: prefix };
  const [, , name = '', ...rest] = path.split('/');
  return { name, namedBy: 'path', path: `/${rest.join('/')}`, query, base: `${prefix}/t/${name}` };
}

/**
 * Confines a site to one tenant, as if the request had come to that tenant's own host. A path that names
 * another tenant then matches no route.
 */
export function confinedSite(url: string, prefix: string, tenant: OnlyTenant): NamedSite {
  const site = siteOf(url, prefix, undefined);
  const selected = typeof tenant === 'string' ? { name: tenant } : { name: '', id: tenant.id };
  if (site.namedBy === 'path' && site.name === (selected.id ?? selected.name))
    return { ...site, ...selected, isConfined: true };
  const path = site.namedBy === null ? site.path : '';
  return { ...selected, namedBy: 'host', path, query: site.query, base: prefix, isConfined: true };
}

/**
 * A client whose base URL ends with a slash requests `//v1/kv/a`. Later slashes may belong to a
 * key. All other paths are etcd's, whose clients are redirected instead (paths.ts).
 */
function withoutExtraSlashes(path: string): string {
  if (!path.includes('//')) return path;
  const normalized = path.replace(/^\/+/, '/').replace(/^(\/t\/[^/]+\/)\/+/, '$1');
  return /^(\/t\/[^/]+)?\/(v1|admin)\//.test(normalized) ? normalized : path;
}

/**
 * The path of a request, percent-encoded. Keys are bytes, and a router that decodes `%2F` or `%0A`
 * before it matches would lose some of them.
 */
export function rawPath(url: string): string {
  const start = url.indexOf('/', url.indexOf('://') + 3);
  if (start < 0) return '/';
  let end = start;
  for (; end < url.length; end++) {
    const code = url.charCodeAt(end);
    if (code === 0x3f || code === 0x23) break; // ? or #
  }
  return percentEncoded(url.slice(start, end));
}

/** The query, percent-encoded, without `?`. */
export function rawQuery(url: string): string {
  const start = url.indexOf('?');
  if (start < 0) return '';
  const end = url.indexOf('#', start);
  return percentEncoded(url.slice(start + 1, end < 0 ? undefined : end));
}

/** workerd decodes UTF-8 that a client sends without percent-encoding, as curl does in a query. */
export function percentEncoded(text: string): string {
  return /^[ -~]*$/.test(text) ? text : text.replace(/[^ -~]+/g, encodeURIComponent);
}

/** Returns the selector of the request's tenant. Without a name, the caller's credentials have selected an ID. */
export function selectorOf({
  name,
  id,
  namedBy,
}: Pick<NamedSite, 'name' | 'id' | 'namedBy'>): Selector {
  return namedBy === null ? 'id' : id === undefined ? { name } : { id };
}
