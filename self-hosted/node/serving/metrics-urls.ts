/**
 * etcd's --listen-metrics-urls: addresses that serve only /metrics and the health checks. They need
 * no token, because the kubelet's probes and most scrapers send none.
 */

import { constants } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type RequestListener, request, type Server } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import { type AddressInfo, connect } from 'node:net';
import { pipeline } from 'node:stream';
import type { TLSSocket } from 'node:tls';
import { listenOptions } from '../../../cli/system/any-address.ts';
import type { Certificates } from '../../../cli/system/certificates.ts';
import {
  certificateRefusal,
  logRefusal,
  trustIntermediates,
} from '../../../cli/system/client-certificates.ts';
import { bracketed } from '../../../cli/system/host.ts';
import { renewOnConnection } from '../../../cli/system/renewal.ts';
import { nodeTlsOptions } from '../../../cli/system/tls-policy.ts';
import { admittedBy } from '../../../etcd/node/bridge/common/local-server.ts';
import type { OpenFiles } from './open-files.ts';
import type { ListenAddress } from './peer-http.ts';

export interface MetricsSource {
  /** The service's private socket. */
  readonly socketPath: string;
  readonly apiToken: string | undefined;
  readonly files: OpenFiles;
}

export interface MetricsTls {
  /** Returns the current certificates. */
  readonly current?: () => Certificates | null;
  /** --client-cert-tenant: a certificate with an OU is a tenant's, and these pages cover all tenants. */
  readonly refusesTenants?: boolean;
}

const served = /^\/(?:metrics|health|(?:livez|readyz)(?:\/\w+)?)(?:\?|$)/;
const plainText = { 'content-type': 'text/plain; charset=utf-8' };

/** Resolves to the URLs when all of them are listening. They do not keep the process alive. */
export async function serveMetricsUrls(
  addresses: readonly ListenAddress[],
  source: MetricsSource,
  options: MetricsTls = {},
): Promise<string[]> {
  const urls: string[] = [];
  for (const { host, port, tls } of addresses) {
    const server = serverOf(tls, options, forwardTo(source))
      .listen(listenOptions(host, port))
      .on('connection', (socket) => source.files.addClient(socket, () => socket.destroy()))
      .unref();
    await once(server, 'listening').catch(({ message }: Error) => {
      throw new Error(`${message}; choose another address with --listen-metrics-urls`);
    });
    server.on('error', ({ message }) => console.error(`--listen-metrics-urls: ${message}`));
    const bound = (server.address() as AddressInfo).port;
    urls.push(`${tls ? 'https' : 'http'}://${bracketed(host)}:${bound}`);
  }
  return urls;
}

function serverOf(
  tls: Certificates | null,
  { current, refusesTenants }: MetricsTls,
  listener: RequestListener,
): Server {
  if (tls === null) return createServer(listener);
  const server = createHttpsServer(
    optionsOf(tls),
    refusesTenants ? exceptTenants(listener) : listener,
  );
  trustIntermediates(server);
  // Node's own check would close the connection without revealing the certificate.
  if (tls.authorities.length > 0)
    server.prependListener('secureConnection', (socket) => {
      const refusal = certificateRefusal(socket);
      if (refusal === null) return;
      logRefusal('--listen-metrics-urls', socket, refusal);
      socket.destroy();
    });
  const apply = (renewed: Certificates | null) => {
    server.setSecureContext(optionsOf(renewed ?? tls));
    trustIntermediates(server);
  };
  if (current) renewOnConnection(tls, current, server, apply);
  return server;
}

function optionsOf({ chain: cert, key, authorities, policy }: Certificates) {
  // A resumed session would outlast the removal of its CA.
  const clients = {
    ca: [...authorities],
    requestCert: true,
    rejectUnauthorized: false,
    secureOptions: constants.SSL_OP_NO_TICKET,
  };
  return { cert, key, ...(authorities.length > 0 && clients), ...nodeTlsOptions(policy) };
}

function exceptTenants(listener: RequestListener): RequestListener {
  return (request, response) => {
    const { subject } = (request.socket as TLSSocket).getPeerCertificate();
    if (subject && subject.OU === undefined) return listener(request, response);
    logRefusal('--listen-metrics-urls', request.socket as TLSSocket, 'its certificate has an OU');
    response
      .writeHead(403, plainText)
      .end('this port requires a client certificate without an OU\n');
  };
}

/**
 * The forwarded request carries the operator's token, so almost none of the client's headers are
 * passed on.
 */
function forwardTo({ socketPath, apiToken, files }: MetricsSource): RequestListener {
  const createConnection = admittedBy(files, 'vital', () => connect(socketPath));
  return ({ method, url: path = '', headers: { 'accept-encoding': encodings } }, response) => {
    if (!served.test(path)) return response.writeHead(404, plainText).end('404 page not found\n');
    if (method !== 'GET' && method !== 'HEAD')
      return response.writeHead(405, { ...plainText, allow: 'GET' }).end('Method Not Allowed\n');
    const headers = {
      ...(apiToken !== undefined && { authorization: `Bearer ${apiToken}` }),
      ...(encodings !== undefined && { 'accept-encoding': encodings }),
    };
    const forwarded = request({ createConnection, method, path, headers }, (page) => {
      const { connection: _, ...pageHeaders } = page.headers;
      pipeline(page, response.writeHead(page.statusCode ?? 502, pageHeaders), () => {});
    });
    forwarded.on('error', () => {
      if (response.headersSent) response.destroy();
      else response.writeHead(503, plainText).end('the service is not responding\n');
    });
    response.on('close', () => forwarded.destroy());
    return forwarded.end();
  };
}
