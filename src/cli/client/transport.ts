/** How requests leave: with the certificates of etcdctl's flags, and knowing when nothing was sent. */
import type { SecureContextOptions } from 'node:tls';
import { type Agent, fetch, type RequestInit } from 'undici';
import { agentWith, NotConnected } from '../../bridge/connecting.ts';
import type { Binding } from '../../client/index.ts';
import { QuorateError } from '../../client/index.ts';
import { certificatesIn, keyIn, readPem } from '../../serving/certificates.ts';

/** Paths of files in PEM. */
export interface Certificates {
  /** Who signed the service's certificate. Absent: one of the authorities that Node trusts. */
  readonly cacert?: string;
  /** What the service asks clients for, with its key. */
  readonly cert?: string;
  readonly key?: string;
}

/** Throws if a file cannot be used. */
export function transportTo(server: string, files: Certificates): Binding {
  const agent = agentWith(null, undefined, /^https:/i.test(server) ? tlsOf(files) : {});
  return { fetch: (url, init) => send(url, { ...init, dispatcher: agent }) };
}

function tlsOf({ cacert, cert, key }: Certificates): SecureContextOptions {
  if ((cert === undefined) !== (key === undefined))
    throw new Error('--cert and --key must be used together');
  const [ca, own, secret] = [cacert, cert, key].map((path) => path || undefined);
  const chain = (option: string, path: string) =>
    certificatesIn(option, path, readPem(option, path)).join('');
  const pem = secret === undefined ? undefined : readPem('--key', secret);
  if (secret !== undefined && pem !== undefined) keyIn('--key', secret, pem);
  return {
    ...(ca === undefined ? {} : { ca: chain('--cacert', ca) }),
    ...(own === undefined ? {} : { cert: chain('--cert', own) }),
    ...(pem === undefined ? {} : { key: pem }),
    // As etcdctl does, take an authority that another one has signed.
    allowPartialTrustChain: true,
  };
}

async function send(url: string, init: RequestInit & { readonly dispatcher: Agent }) {
  try {
    return await fetch(url, init);
  } catch (error) {
    const { cause } = error as Error;
    if (!(cause instanceof NotConnected)) throw error;
    const { code = '', reason } = cause.cause as NodeJS.ErrnoException & { reason?: string };
    throw new QuorateError({
      code: 'unreachable',
      message: `${new URL(url).origin} cannot be reached: ${reason ?? (cause.message || code)}${adviceFor(code)}`,
      // Waiting mends neither a certificate nor a mistake in the URL.
      retryable: !/CERT|ISSUER|SIGNATURE|WRONG_VERSION|ENOTFOUND/.test(code),
      cause: error,
    });
  }
}

function adviceFor(code: string): string {
  if (/SELF_SIGNED|ISSUER|VERIFY/.test(code)) return '; pass the CA certificate with --cacert';
  return code.includes('WRONG_VERSION')
    ? '; the server does not use TLS, so change https: to http: in the URL'
    : '';
}
