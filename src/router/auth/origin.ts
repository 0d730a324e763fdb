/**
 * Keeps other sites' pages from using access that a browser has without a token: that of an open server, of a client
 * certificate, or of an application's cookie (docs/decisions/auth.md#other-origins).
 */
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import type { RouterEnv } from '../env.ts';
import { requestUrl } from '../http/target.ts';

/** Whether a browser has sent the request for a page of another origin. No page can change that verdict. */
export function isCrossOrigin(request: Request): boolean {
  const { headers } = request;
  const site = headers.get('sec-fetch-site');
  if (site !== null) return site !== 'same-origin' && site !== 'none';
  // Browsers omit that header over plain HTTP to another machine, and Chromium omits it for every WebSocket.
  const origin = headers.get('origin');
  if (origin === null) return false;
  const hosts = [
    new URL(requestUrl(request)).host,
    headers.get('host'),
    headers.get('x-forwarded-host')?.split(',')[0]?.trim(),
  ];
  // A proxy may have ended TLS, so the request's own scheme is unknown.
  const [, scheme, own] = /^(https?):\/\/(.+)$/.exec(origin.toLowerCase()) ?? [];
  const defaultPort = scheme === 'https' ? /:443$/ : /:80$/;
  return !hosts.some((host) => host && host.toLowerCase().replace(defaultPort, '') === own);
}

/** Whether the request is from another origin that CORS_ORIGINS does not allow. */
export function isForeign(request: Request, env: RouterEnv): boolean {
  if (!isCrossOrigin(request)) return false;
  return !(configOf(env).corsOrigins?.includes('*') || isListed(request, env));
}

/** Whether CORS_ORIGINS names the request's origin. `*` names none. */
export function isListed({ headers }: Request, env: RouterEnv): boolean {
  const origin = headers.get('origin');
  const patterns = configOf(env).corsOrigins ?? [];
  return origin !== null && patterns.some((pattern) => pattern !== '*' && matches(pattern, origin));
}

/** `https://*.app.example` matches the subdomains of `app.example` at any depth, with that scheme and port. */
function matches(pattern: string, origin: string): boolean {
  if (pattern === origin) return true;
  const [, scheme, domain] = /^(.+:\/\/)\*(\..+)$/.exec(pattern) ?? [];
  if (!scheme || !domain || !origin.startsWith(scheme) || !origin.endsWith(domain)) return false;
  return /^[\w-]+(\.[\w-]+)*$/.test(origin.slice(scheme.length, -domain.length));
}

const proxyAdvice = 'If the page has this origin, make your proxy set X-Forwarded-Host';

/** Listing the origin would not help, because the request does not name it. */
const withoutOrigin = () =>
  `this request is from a page of another origin, and has no Origin header, as with a link or an image, so ${spelled('CORS_ORIGINS')} cannot admit it. A listed origin can use fetch instead, or an image with the attribute crossorigin`;

export const foreignReason = ({ headers }: Request) =>
  headers.has('origin')
    ? `this request is from a page of another origin; send a valid token, or list the origin in ${spelled('CORS_ORIGINS')}. ${proxyAdvice}`
    : withoutOrigin();

export const foreignGrantReason = ({ headers }: Request) =>
  headers.has('origin')
    ? `this request is from a page of another origin; list the origin in ${spelled('CORS_ORIGINS')}, where * does not count for a grant. ${proxyAdvice}`
    : withoutOrigin();

/** Browsers never look up the names below `localhost`. */
const loopbackHost = /^((.+\.)?localhost|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])$/;

/**
 * Returns why a server that is open only by default refuses the request's host name, or null. A site that points its
 * own name at 127.0.0.1 is the server's origin for the browser, so only that name gives it away (DNS rebinding).
 */
export function hostRefusal({ headers }: Request, env: RouterEnv): string | null {
  const { openHosts, tenantHost } = configOf(env);
  const host = openHosts && headers.get('host');
  if (!openHosts || !host) return null;
  const name = host.toLowerCase().replace(/\.?(:\d*)?$/, '');
  if (loopbackHost.test(name) || openHosts.includes(name)) return null;
  if (tenantHost && `.${name}`.endsWith(`.${tenantHost.toLowerCase()}`)) return null;
  return `this server requires no token, so it serves only local host names, and ${name} is not one; set QUORATE_API_TOKEN, or set QUORATE_OPEN_DEFAULT=true to serve everyone`;
}
