/**
 * Builds the URL of a request on a self-hosted server.
 *
 * workerd would build it from the `Host` header, and reject a request without one, such as
 * HAProxy's default health check. Its client sockets therefore pass on the request target as it is
 * (self-hosted/node/serving/workerd-config.ts).
 */

/** workerd sets this header if the client has connected with TLS, to workerd or to the bridge. */
const schemeHeader = 'quorate-scheme';

/** Whether the target is a path or a URL. Load balancers also send `OPTIONS *`, for the whole server. */
export function hasValidTarget(request: Request): boolean {
  const { url } = request;
  if (url === '*') return request.method === 'OPTIONS';
  return url.startsWith('/') || (url.includes('://') && URL.canParse(url));
}

/**
 * Returns the absolute URL. Use it instead of `request.url`, which may have only a path and a query.
 *
 * A new Request would resolve `..` in keys, and V8 keeps a Request with an added property until the next
 * full garbage collection.
 */
export function requestUrl({ url, headers }: Request): string {
  const target = url === '*' ? '/' : url;
  if (!target.startsWith('/')) return target;
  const scheme = headers.has(schemeHeader) ? 'https' : 'http';
  return `${scheme}://${headers.get('host') ?? 'localhost'}${target}`;
}
