/**
 * The HTTP transport of the client commands. It uses the certificates from etcdctl's flags, and
 * detects when a request was never sent.
 */
import { Readable } from 'node:stream';
import { ReadableStream } from 'node:stream/web';
import type { SecureContextOptions } from 'node:tls';
import { type Agent, fetch, type RequestInit, Response, request } from 'undici';
import type { Binding } from '../../client/index.ts';
import { QuorateError } from '../../client/index.ts';
import { urlsIn } from '../../client/options.ts';
import { createAgent, NotConnected } from '../system/agent.ts';
import { certificatesIn, keyIn, readPem } from '../system/certificates.ts';

/** Paths of PEM files. */
export interface Certificates {
  /** The CA that signed the service's certificate. Defaults to the CAs that Node trusts. */
  readonly cacert?: string;
  /** The client certificate, which `key` belongs to. */
  readonly cert?: string;
  readonly key?: string;
}

/** Throws if a file cannot be used. */
export function transportTo(server: string, files: Certificates): Binding {
  const agent = createAgent(null, undefined, usesTls(server) ? tlsOf(files) : {});
  return { fetch: (url, init) => send(url, { ...init, dispatcher: agent }) };
}

export const usesTls = (urls: string): boolean => urlsIn(urls).some((url) => /^https:/i.test(url));

export function tlsOf({ cacert, cert, key }: Certificates): SecureContextOptions {
  if ((cert === undefined) !== (key === undefined))
    throw new Error('--cert and --key must be used together');
  const [ca, certPath, keyPath] = [cacert, cert, key].map((path) => path || undefined);
  const chain = (option: string, path: string) =>
    certificatesIn(option, path, readPem(option, path)).join('');
  const pem = keyPath === undefined ? undefined : readPem('--key', keyPath);
  if (keyPath !== undefined && pem !== undefined) keyIn('--key', keyPath, pem);
  return {
    ...(ca === undefined ? {} : { ca: chain('--cacert', ca) }),
    ...(certPath === undefined ? {} : { cert: chain('--cert', certPath) }),
    ...(pem === undefined ? {} : { key: pem }),
    // Like etcdctl, accept an intermediate CA as the trust anchor.
    allowPartialTrustChain: true,
  };
}

type Init = RequestInit & { readonly dispatcher: Agent };

async function send(url: string, init: Init) {
  try {
    const { body } = init;
    return await (body instanceof ReadableStream ? upload(url, init, body) : fetch(url, init));
  } catch (error) {
    const cause = error instanceof NotConnected ? error : (error as Error).cause;
    if (!(cause instanceof NotConnected)) throw error;
    const { code = '', reason } = cause.cause as NodeJS.ErrnoException & { reason?: string };
    throw new QuorateError({
      code: 'unreachable',
      message: `${new URL(url).origin} cannot be reached: ${reason ?? (cause.message || code)}${adviceFor(code)}`,
      // A retry fixes neither a bad certificate nor a wrong URL.
      retryable: !/CERT|ISSUER|SIGNATURE|WRONG_VERSION|PACKET_LENGTH|ENOTFOUND/.test(code),
      cause: error,
    });
  }
}

/**
 * Avoids `fetch`, which keeps a copy of everything that it sends in memory, in case it is
 * redirected.
 */
async function upload(url: string, init: Init, content: ReadableStream): Promise<Response> {
  const { method = 'POST', dispatcher, signal = null } = init;
  const { statusCode, headers, body } = await request(url, {
    method,
    dispatcher,
    signal,
    headers: init.headers as Record<string, string>,
    body: Readable.fromWeb(content),
  });
  const fields = Object.entries(headers).map(([name, value]): [string, string] => [
    name,
    String(value),
  ]);
  const data = await body.bytes();
  return new Response(data.length > 0 ? data : null, { status: statusCode, headers: fields });
}

function adviceFor(code: string): string {
  if (/SELF_SIGNED|ISSUER|VERIFY/.test(code)) return '; pass the CA certificate with --cacert';
  return /WRONG_VERSION|PACKET_LENGTH/.test(code)
    ? '; the server does not use TLS, so change https: to http: in the URL'
    : '';
}
