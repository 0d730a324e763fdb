/**
 * Serves the bridge's pages (/metrics, /health) and those of the service (/version, /livez,
 * /readyz). They are available over HTTP/1.1 at a separate address and, as in etcd, over HTTP/1.1
 * and HTTP/2 at the gRPC address. Other paths there return an error saying that this is not the
 * service.
 */
import { createServer, type Server } from 'node:http';
import type { OutgoingHttpHeaders, ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import type { Readable } from 'node:stream';
import { listenOptions } from '../../../../cli/system/any-address.ts';
import type { SessionHandlers } from '../grpc/sessions.ts';
import { CannotListen, splitAddress } from '../listener/address.ts';
import type { Metrics } from '../metrics.ts';
import type { HttpPage, Upstream } from '../upstream/upstream.ts';

const plainText = 'text/plain; charset=utf-8';
const servicePaths = /^\/(?:version|(?:livez|readyz)(?:\/\w+)?)(?:\?|$)/;
const grpcOnlyMessage =
  'quorate bridge: this port serves gRPC over HTTP/2. Send HTTP requests directly to the Quorate service.\n';

const noMetrics =
  'quorate bridge: with --client-cert-tenant, only the --metrics address serves metrics\n';
const unreachableMessage = 'the target is unreachable or is not a Quorate service';

/** Resolves when the server listens. Throws CannotListen. */
export function servePages(address: string, metrics: Metrics, upstream: Upstream): Promise<Server> {
  const fallback = { status: 404, type: plainText, body: '404 page not found\n' };
  const server = http1Server(metrics, upstream, fallback, {});
  return new Promise((resolve, reject) => {
    server.once('error', ({ message }) => reject(new CannotListen(address, message)));
    const { host, port } = splitAddress(address);
    server.listen(listenOptions(host, port), () => {
      // A connection could not be accepted.
      server.on('error', ({ message }) => metrics.refused('error', undefined, message));
      resolve(server);
    });
  });
}

/** Serves one request on each connection that was accepted elsewhere. */
export function pagesOnGrpc(metrics: Metrics | null, upstream: Upstream): (socket: Socket) => void {
  const fallback = { status: 505, type: plainText, body: grpcOnlyMessage };
  const server = http1Server(metrics, upstream, fallback, { connection: 'close' });
  return (socket) => server.emit('connection', socket);
}

/** Serves HTTP/2 requests that are not gRPC. */
export function pagesOnHttp2(
  metrics: Metrics | null,
  upstream: Upstream,
): SessionHandlers['other'] {
  // gRPC servers return this status for other content types.
  const fallback = { status: 415, type: plainText, body: grpcOnlyMessage };
  return (stream, { ':path': url = '' }) => {
    void pageAt(url, metrics, upstream, fallback).then(({ status, type, body }) =>
      respondOnStream(stream, { ':status': status, 'content-type': type }, body),
    );
  };
}

/**
 * Closes the stream after the response, so that the client need not send the rest of its request.
 */
export function respondOnStream(
  stream: ServerHttp2Stream,
  headers: OutgoingHttpHeaders,
  body: string | Readable,
): void {
  if (stream.closed || stream.destroyed) return;
  stream.respond(headers);
  stream.once('finish', () => {
    if (!stream.readableEnded) stream.close();
  });
  if (typeof body !== 'string') body.pipe(stream);
  // A response to HEAD has already ended.
  else if (stream.writable) stream.end(body);
}

function http1Server(
  metrics: Metrics | null,
  upstream: Upstream,
  fallback: HttpPage,
  headers: Readonly<Record<string, string>>,
): Server {
  return createServer((request, response) => {
    void pageAt(request.url ?? '', metrics, upstream, fallback).then(({ status, type, body }) =>
      response.writeHead(status, { ...headers, 'content-type': type }).end(body),
    );
  });
}

async function pageAt(
  url: string,
  metrics: Metrics | null,
  upstream: Upstream,
  fallback: HttpPage,
): Promise<HttpPage> {
  if (servicePaths.test(url))
    return (await upstream.page(url)) ?? { status: 503, type: plainText, body: unreachableMessage };
  switch (url.split('?', 1)[0]) {
    case '/metrics':
      if (metrics === null) return { status: 403, type: plainText, body: noMetrics };
      return {
        status: 200,
        type: metrics.registry.contentType,
        body: await metrics.registry.metrics(),
      };
    case '/health': {
      const isReachable = await upstream.isReachable();
      const reason = isReachable ? '' : unreachableMessage;
      const body = JSON.stringify({ health: String(isReachable), reason });
      return { status: isReachable ? 200 : 503, type: 'application/json', body };
    }
    default:
      return fallback;
  }
}
