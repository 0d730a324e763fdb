/**
 * How this process calls other nodes, and serves them while they bootstrap a cluster. Afterwards
 * workerd takes over the peer port (workerd-config.ts).
 */
import { constants, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import {
  createServer,
  type IncomingMessage,
  type RequestListener,
  request as requestPlain,
  type Server,
} from 'node:http';
import { createServer as createTlsServer, request as requestTls } from 'node:https';
import { isIP } from 'node:net';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { connect, type TLSSocket, type TlsOptions, Server as TlsServer } from 'node:tls';
import { listenOptions } from '../../../cli/system/any-address.ts';
import { type Certificates, parseChain, subjectOf } from '../../../cli/system/certificates.ts';
import {
  certificateRefusal,
  logRefusal,
  trustIntermediates,
} from '../../../cli/system/client-certificates.ts';
import { hostOf } from '../../../cli/system/host.ts';
import { nodeTlsOptions } from '../../../cli/system/tls-policy.ts';
import { misdirectedStatus, nodeHeaders } from '../../common/nodes.ts';
import { hashOfProof, proofPath, proofRequiredStatus } from '../../common/url-proof.ts';
import { type Cluster, listOf, numberOf, withSavedNodeList } from './cluster-file.ts';

/** The body is a JSON object or a file's stream. */
export type PeerResponse = readonly [status: number, body: object];

export interface JsonResponse {
  readonly status: number;
  readonly body: unknown;
}

export interface ListenAddress {
  readonly host: string;
  readonly port: number;
  /** Null for plain HTTP. */
  readonly tls: Certificates | null;
}

const requestBytesMax = 64 * 1024;
const handshakeTimeoutMs = 2_000;

/**
 * `handle` receives the path and the request's JSON body, or an empty object if the body is
 * invalid.
 */
export async function listenForPeers(
  { host, port, tls }: ListenAddress,
  handle: (path: string | undefined, payload: object) => PeerResponse | Promise<PeerResponse>,
): Promise<Server> {
  const listener: RequestListener = async (request, response) => {
    const socket = request.socket as TLSSocket;
    const refusal = tls?.authorities.length ? certificateRefusal(socket) : null;
    if (refusal) logRefusal('--listen-peer-urls', socket, refusal);
    const detail = refusal && `certificate: ${refusal}`;
    const payload = await readJsonBody(request);
    const [status, body] = detail ? [403, { detail }] : await handle(request.url, payload);
    response.writeHead(status, { connection: 'close' });
    // The receiver notices that the file is truncated, and starts again.
    if (body instanceof Readable) await pipeline(body, response).catch(() => {});
    else response.end(JSON.stringify(body));
  };
  const server = tls ? createTlsServer(serverOptions(tls), listener) : createServer(listener);
  if (server instanceof TlsServer) trustIntermediates(server);
  await new Promise<void>((resolve, reject) => {
    server.on('error', reject).listen(listenOptions(host, port), resolve);
  });
  return server;
}

/**
 * Sends a request for the cluster secret, and repeats it with a proof if the other node demands one
 * (self-hosted/common/url-proof.ts). The port is open only meanwhile, because a founder takes a node that responds for a
 * member of an existing cluster.
 */
export async function sendWithProof<Reply extends { readonly status: number }>(
  address: ListenAddress,
  send: (proof?: string) => Promise<Reply | null>,
): Promise<Reply | null> {
  const response = await send();
  if (response?.status !== proofRequiredStatus) return response;
  const proof = randomBytes(32).toString('hex');
  const hash = await hashOfProof(proof);
  const server = await listenForPeers(address, (path) =>
    path === proofPath ? [200, { hash }] : [misdirectedStatus, {}],
  );
  try {
    return await send(proof);
  } finally {
    await new Promise((resolve) => server.close(resolve).closeAllConnections());
  }
}

/** Like `nodesOf`, but with the newest list and without this node. */
export function peersOf(dataDirectory: string, cluster: Cluster) {
  const newest = withSavedNodeList(dataDirectory, cluster);
  return nodesOf(newest).filter(({ number }) => number !== numberOf(newest));
}

/** The nodes that have joined, each with the headers that authenticate a call to it. */
export function nodesOf(cluster: Cluster) {
  const own = numberOf(cluster);
  const joined = listOf(cluster).nodes.filter(({ name }) => name !== '');
  return joined.map(({ name, number, url }) => {
    const headers = {
      [nodeHeaders.cluster]: cluster.id,
      [nodeHeaders.secret]: cluster.secret,
      [nodeHeaders.node]: String(number),
      [nodeHeaders.from]: String(own),
    };
    return { name, number, url, headers };
  });
}

/**
 * Returns null if the node does not respond. Throws if the TLS handshake fails, because waiting
 * would not help.
 */
export async function postJson(
  { name, url }: { readonly name?: string; readonly url: string },
  path: string,
  payload: object,
  tls: Certificates | null,
  withinMs: number,
): Promise<JsonResponse | null> {
  try {
    const response = await post(url + path, payload, tls, AbortSignal.timeout(withinMs));
    let text = '';
    for await (const chunk of response) text += String(chunk);
    return { status: response.statusCode ?? 0, body: text === '' ? {} : JSON.parse(text) };
  } catch (error) {
    const fault = tlsFault(error);
    const peer = name === undefined ? url : `${name} at ${url}`;
    if (fault !== null) throw new Error(`TLS handshake with ${peer} failed: ${fault}`);
    return null;
  }
}

/** Rejects if there is no response. Use `tlsFault` to find out whether a retry could help. */
export async function post(
  url: string,
  payload: object,
  tls: Certificates | null,
  signal?: AbortSignal,
  headers: Readonly<Record<string, string>> = {},
): Promise<IncomingMessage> {
  const options = { method: 'POST', agent: false, headers, ...(signal && { signal }) } as const;
  const request = tls
    ? requestTls(url, { ...options, ...clientOptions(tls) })
    : requestPlain(url, options);
  const responded = once(request, 'response') as Promise<[IncomingMessage]>;
  request.on('error', () => {}).end(JSON.stringify(payload));
  try {
    return (await responded)[0];
  } catch (error) {
    if (!tls || !(request.socket as TLSSocket | null)?.authorizationError) throw error;
    // The handshake has failed, so nothing was sent.
    if (/SIGNATURE|SELF_SIGNED/.test(String((error as NodeJS.ErrnoException).code))) {
      const authorities = withoutShadowing(tls.authorities);
      if (authorities.length < tls.authorities.length)
        return post(url, payload, { ...tls, authorities }, signal, headers);
    }
    (error as Error).message += await presentedSubject(new URL(url), tls);
    throw error;
  }
}

/**
 * Removes the first CA whose subject a later one has too. If a certificate does not identify its issuer's key,
 * OpenSSL tries only the first CA of that name, while workerd and etcd try all of them.
 */
function withoutShadowing(authorities: readonly string[]): string[] {
  const subjects = authorities.map((pem) => parseChain(pem)[0]?.subject);
  const first = subjects.findIndex((subject, at) => subjects.includes(subject, at + 1));
  return authorities.filter((_, at) => at !== first);
}

/** Node discards a certificate that it rejects, so this repeats the handshake. It sends no data. */
async function presentedSubject({ hostname, port }: URL, tls: Certificates): Promise<string> {
  const host = hostOf({ hostname });
  const address = { host, port: Number(port || 443), ...(!isIP(host) && { servername: host }) };
  const socket = connect({ ...address, ...clientOptions(tls), rejectUnauthorized: false });
  socket.on('error', () => {});
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.timeout(handshakeTimeoutMs) });
    return `; its subject is ${subjectOf(socket.getPeerX509Certificate())}`;
  } catch {
    return '';
  } finally {
    socket.destroy();
  }
}

/**
 * Describes a TLS error. Returns null if the connection failed for another reason, which may be
 * transient.
 */
export function tlsFault(error: unknown): string | null {
  const { code, message } = error as NodeJS.ErrnoException;
  return /CERT|SIGNATURE|PURPOSE|SSL/.test(String(code)) ? `${message} (${code})` : null;
}

async function readJsonBody(request: IncomingMessage): Promise<object> {
  let text = '';
  try {
    for await (const chunk of request) {
      text += String(chunk);
      if (text.length > requestBytesMax) return {};
    }
    const parsed: unknown = JSON.parse(text);
    return typeof parsed === 'object' && parsed !== null ? parsed : {};
  } catch {
    return {};
  }
}

/**
 * Accepts any certificate, so that the response can explain what is wrong with it. Node's own
 * rejection would not.
 */
function serverOptions({ chain, key, authorities, policy }: Certificates): TlsOptions {
  const requestCert = authorities.length > 0;
  // A resumed session presents no certificate.
  const secureOptions = constants.SSL_OP_NO_TICKET;
  const options = {
    cert: chain,
    key,
    requestCert,
    rejectUnauthorized: false,
    secureOptions,
    ...nodeTlsOptions(policy),
  };
  return requestCert ? { ...options, ca: [...authorities] } : options;
}

function clientOptions({ chain, key, authorities, policy }: Certificates) {
  // As in workerd and etcd, the CA may be an intermediate one without its root.
  const options = { cert: chain, key, allowPartialTrustChain: true, ...nodeTlsOptions(policy) };
  return authorities.length > 0 ? { ...options, ca: [...authorities] } : options;
}
