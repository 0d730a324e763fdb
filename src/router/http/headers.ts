/**
 * The headers of etcd's HTTP API, as recorded: CORS headers on every response, and the gateway's
 * own on successful ones. Unlike etcd, Quorate also forbids caching.
 */
export const etcdHeaders = {
  'access-control-allow-origin': '*',
  'access-control-allow-methods': 'POST, GET, OPTIONS, PUT, DELETE',
  'access-control-allow-headers': 'accept, content-type, authorization',
  'cache-control': 'no-store',
} as const;

export const gatewayHeaders = { ...etcdHeaders, 'content-type': 'application/json' } as const;

/**
 * Created once, because a Response copies a Headers object three times as fast as an object
 * literal.
 */
export const gatewaySuccessHeaders: Headers = new Headers({
  ...gatewayHeaders,
  'grpc-metadata-content-type': 'application/grpc',
});

const plainTextHeaders = {
  ...etcdHeaders,
  'content-type': 'text/plain; charset=utf-8',
  'x-content-type-options': 'nosniff',
} as const;

export function plainText(
  text: string,
  status = 200,
  extraHeaders: Readonly<Record<string, string>> = {},
): Response {
  return new Response(text, { status, headers: { ...plainTextHeaders, ...extraHeaders } });
}

export function preflight(): Response {
  return new Response(null, { status: 200, headers: etcdHeaders });
}

/** The response of Go's mux for an unknown path. */
export function pageNotFound(): Response {
  return plainText('404 page not found\n', 404);
}

export function getOnly(): Response {
  return plainText('Method Not Allowed\n', 405, { allow: 'GET' });
}

/**
 * 308 instead of etcd's 301, so that a client which follows it repeats its POST and does not send a
 * GET.
 */
export function redirectTo(path: string, query: string): Response {
  const location = path + (query === '' ? '' : `?${query}`);
  const body = `the path contains empty, . or .. segments; send the request to ${location}\n`;
  return new Response(body, { status: 308, headers: { ...etcdHeaders, location } });
}
