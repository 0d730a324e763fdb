/** The command line of `quorate bridge`. */
import type { X509Certificate } from 'node:crypto';
import { Command } from 'commander';
import {
  BadFile,
  certificatesIn,
  keyIn,
  readPem,
  validityProblem,
} from '../../../cli/system/certificates.ts';
import { oneLineError } from '../../../cli/system/one-line-errors.ts';
import { renewable } from '../../../cli/system/renewal.ts';
import { secretIn } from '../../../cli/system/secrets.ts';
import { type TlsPolicyFlags, tlsPolicyOf } from '../../../cli/system/tls-policy.ts';
import { isLoopback, originOf } from '../../../cli/system/urls.ts';
import { durationMs } from '../../../src/common/util/parse-time.ts';
import type { KeepAlive } from './grpc/server.ts';
import type { Tls, TlsFiles } from './listener/connections.ts';
import { targetTls } from './upstream/target-tls.ts';
import type { Target } from './upstream/types.ts';

export const usage = `Usage: quorate bridge [options]

Run a proxy that serves etcd's gRPC API and forwards each call to a Quorate service over HTTP.

Options:
  --target URL          URL of the service (default: http://127.0.0.1:2379); to fail over between
                        nodes, separate their URLs with commas or repeat the flag;
                        you can also set QUORATE_TARGET
  --target-cacert FILE  CA certificate to verify the targets with
  --target-cert FILE    client certificate to present to the targets; every client gets the
                        access that it gives; requires --target-key
  --target-key FILE     private key of --target-cert
  --listen HOST:PORT    address to serve gRPC on (default: 127.0.0.1:2389); can be repeated;
                        port 0 picks a free port
  --tenant NAME         tenant to serve (default: the default tenant)
  --token SECRET        the token to send to the service for every client; you can also set
                        QUORATE_TOKEN, with a loopback address or --trusted-ca
  --cert FILE           TLS certificate chain to present to clients; requires --key
  --key FILE            private key of --cert
  --trusted-ca FILE     require clients to present a certificate signed by this CA
  --client-cert-auth    authenticate each client as the user in its certificate's common name;
                        requires --token
  --client-cert-tenant  give each client access only to the tenant in its certificate's OU;
                        requires the service's QUORATE_API_TOKEN as --token
  --tls-min-version V   TLS1.2 (the default) or TLS1.3
  --cipher-suites LIST  comma-separated TLS 1.2 cipher suites, named as in etcd
  --max-connections N   maximum client connections per listening address (default: 20000)
  --grpc-keepalive-interval TIME
                        ping a client after it has been idle this long (default: 2h)
  --grpc-keepalive-timeout TIME
                        disconnect a client that does not respond to a ping in this time (default: 20s)
  --grpc-keepalive-min-time TIME
                        disconnect a client that has no active call and pings more often than this
                        (default: 5s)
  --watch-progress-notify-interval TIME
                        interval between progress notifications on idle watches (default: 10m)
  --snapshot-format F   file format for etcdctl snapshot save: quorate (the default)
                        or etcd
  --metrics HOST:PORT   address to serve /metrics and /health on, over HTTP
  --help                show this help
`;

export interface Options {
  readonly target: Target;
  readonly listen: readonly string[];
  readonly metrics: string | null;
  readonly tls: Tls | null;
  /** The connection limit per address. */
  readonly maxConnections: number;
  /** `minTimeMs` is the minimum time between a client's pings. */
  readonly keepAlive: KeepAlive & { readonly minTimeMs: number };
}

/** An invalid command line. The message explains the problem. */
export class BadOptions extends Error {
  override readonly name = 'BadOptions';
}

/** Returns 'help' for --help. Throws BadOptions. */
export function readOptions(args: readonly string[], env: NodeJS.ProcessEnv): Options | 'help' {
  const values = parse(args);
  if (values.help) return 'help';
  const options = optionsOf(values, env);
  if (values.token === undefined) refuseSharedToken(options);
  return options;
}

/** A shell may have QUORATE_TOKEN only for the client commands, and it is often the deployment's secret. */
function refuseSharedToken({ target, listen, tls }: Options): void {
  const exposed = listen.find((address) => !isLoopback(address.replace(/:\d+$/, '')));
  if (target.token !== null && exposed && !tls?.trustedCa)
    throw new BadOptions(
      `QUORATE_TOKEN is set, so every client that can reach ${exposed} would get that token's access. Unset QUORATE_TOKEN for the bridge. To share a token on purpose, pass it with --token, or require client certificates with --trusted-ca`,
    );
}

/** Validates the flags, and reads the files that they name. Throws BadOptions. */
export function optionsOf(values: BridgeFlags, env: NodeJS.ProcessEnv): Options {
  if (values.tenant?.trim() === '')
    throw new BadOptions('--tenant is empty; give it a value, or omit the flag to serve default');
  const notify = values.watchProgressNotifyInterval;
  return {
    target: {
      ...targetsOf(values, env),
      tenant: values.tenant ?? null,
      token: values.token ?? checked(() => secretIn('QUORATE_TOKEN', env.QUORATE_TOKEN)) ?? null,
      ...(notify === undefined
        ? {}
        : { progressNotifyMs: parseDurationMs('--watch-progress-notify-interval', notify) }),
      ...(values.snapshotFormat === undefined
        ? {}
        : { snapshotFormat: snapshotFormatOf(values.snapshotFormat) }),
    },
    listen: (values.listen ?? ['127.0.0.1:2389']).map((address) =>
      parseAddress('--listen', address),
    ),
    metrics: values.metrics === undefined ? null : parseAddress('--metrics', values.metrics),
    tls: tlsOf(values),
    maxConnections: parseCount('--max-connections', values.maxConnections ?? '20000'),
    keepAlive: {
      intervalMs: parseDurationMs(
        '--grpc-keepalive-interval',
        values.grpcKeepaliveInterval ?? '2h',
      ),
      timeoutMs: parseDurationMs('--grpc-keepalive-timeout', values.grpcKeepaliveTimeout ?? '20s'),
      minTimeMs: parseDurationMs('--grpc-keepalive-min-time', values.grpcKeepaliveMinTime ?? '5s'),
    },
  };
}

export interface BridgeFlags extends TlsPolicyFlags {
  readonly target?: readonly string[];
  readonly targetCacert?: string;
  readonly targetCert?: string;
  readonly targetKey?: string;
  readonly listen?: readonly string[];
  readonly tenant?: string;
  readonly token?: string;
  readonly cert?: string;
  readonly key?: string;
  readonly trustedCa?: string | undefined;
  readonly clientCertAuth?: boolean;
  readonly clientCertTenant?: boolean;
  readonly maxConnections?: string;
  readonly grpcKeepaliveInterval?: string;
  readonly grpcKeepaliveTimeout?: string;
  readonly grpcKeepaliveMinTime?: string;
  readonly watchProgressNotifyInterval?: string;
  readonly snapshotFormat?: string;
  readonly metrics?: string;
  readonly help?: true;
}

const flagsWithValue = [
  'target-cacert',
  'target-cert',
  'target-key',
  'tenant',
  'token',
  'cert',
  'key',
  'trusted-ca',
  'tls-min-version',
  'cipher-suites',
  'max-connections',
  'grpc-keepalive-interval',
  'grpc-keepalive-timeout',
  'grpc-keepalive-min-time',
  'watch-progress-notify-interval',
  'snapshot-format',
  'metrics',
];

const collect = (value: string, others: string[] = []) => [...others, value];

function parse(args: readonly string[]): BridgeFlags {
  const command = new Command()
    .helpOption(false)
    .option('--help')
    .option('--client-cert-auth')
    .option('--client-cert-tenant')
    .option('--target <value>', '', collect)
    .option('--listen <value>', '', collect);
  for (const name of flagsWithValue) command.option(`--${name} <value>`);
  command.exitOverride().configureOutput({ writeErr: () => {} });
  try {
    return command.parse(args, { from: 'user' }).opts();
  } catch (error) {
    throw new BadOptions(oneLineError((error as Error).message).replace(/^error: /, ''));
  }
}

const defaultTarget = 'http://127.0.0.1:2379';

function targetsOf(
  values: BridgeFlags,
  { QUORATE_TARGET }: NodeJS.ProcessEnv,
): Pick<Target, 'url' | 'otherUrls' | 'tls'> {
  const source = values.target ? '--target' : 'QUORATE_TARGET';
  const list = values.target?.join() ?? QUORATE_TARGET ?? defaultTarget;
  const urlOf = (text: string) => checked(() => originOf(source, text.trim(), defaultTarget));
  const urls = new Set(list.split(',').map(urlOf));
  const [url = '', ...otherUrls] = urls;
  const { targetCacert: ca, targetCert: cert, targetKey: key } = values;
  if ((ca ?? cert ?? key) === undefined) return { url, otherUrls };
  if ((cert === undefined) !== (key === undefined))
    throw new BadOptions('--target-cert and --target-key must be used together');
  const plain = [...urls].find((candidate) => !candidate.startsWith('https:'));
  if (plain !== undefined)
    throw new BadOptions(`--target-cacert and --target-cert require https targets, not ${plain}`);
  try {
    return { url, otherUrls, tls: targetTls({ ca, cert, key }) };
  } catch (error) {
    throw error instanceof BadFile ? new BadOptions(error.message) : error;
  }
}

/** Reports any error of `read` as BadOptions. */
function checked<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw new BadOptions((error as Error).message);
  }
}

function snapshotFormatOf(text: string): 'quorate' | 'etcd' {
  if (text === 'quorate' || text === 'etcd') return text;
  throw new BadOptions(`Invalid --snapshot-format ${text}: expected quorate or etcd`);
}

function parseCount(option: string, text: string): number {
  if (!/^[1-9]\d{0,6}$/.test(text))
    throw new BadOptions(`Invalid ${option} ${text}: expected a positive integer`);
  return Number(text);
}

/** The longest delay that Node's timers support. */
const msMax = 2 ** 31 - 1;

function parseDurationMs(option: string, text: string): number {
  const ms = durationMs(text);
  if (!(ms > 0 && ms <= msMax))
    throw new BadOptions(
      `Invalid ${option} ${text}: expected a duration such as 500ms, 20s, 5m or 2h`,
    );
  return ms;
}

function parseAddress(option: string, text: string): string {
  if (!/^.+:\d{1,5}$/.test(text))
    throw new BadOptions(`Invalid ${option} ${text}: expected HOST:PORT, such as 127.0.0.1:2389`);
  return text;
}

function tlsOf(values: BridgeFlags): Tls | null {
  const { cert, key } = values;
  const ca = values.trustedCa;
  const clientCertAuth = values.clientCertAuth ?? false;
  const policy = checked(() => tlsPolicyOf(values));
  if (values.clientCertTenant && ca === undefined)
    throw new BadOptions('--client-cert-tenant requires --trusted-ca');
  if (values.clientCertTenant && values.tenant !== undefined)
    throw new BadOptions('--client-cert-tenant cannot be used with --tenant');
  if (cert === undefined && key === undefined) {
    if (ca !== undefined || clientCertAuth)
      throw new BadOptions('--trusted-ca and --client-cert-auth require --cert and --key');
    return null;
  }
  if (cert === undefined || key === undefined)
    throw new BadOptions('--cert and --key must be used together');
  if (clientCertAuth && ca === undefined)
    throw new BadOptions('--client-cert-auth requires --trusted-ca');
  const current = renewable([cert, key, ca], () => readFiles(cert, key, ca));
  const clientCertTenant = values.clientCertTenant ?? false;
  return { ...current(), current, clientCertAuth, clientCertTenant, policy };
}

function readFiles(cert: string, key: string, ca: string | undefined): TlsFiles {
  try {
    const tls = {
      cert: readPem('--cert', cert),
      key: readPem('--key', key),
      trustedCa: ca === undefined ? null : readPem('--trusted-ca', ca),
    };
    const certificate = certificateIn('--cert', cert, tls.cert);
    if (!certificate?.checkPrivateKey(keyIn('--key', key, tls.key)))
      throw new BadOptions(`--key ${key} does not match --cert ${cert}`);
    // Node would accept a file without a certificate, and then refuse every client.
    if (ca !== undefined && tls.trustedCa !== null)
      certificateIn('--trusted-ca', ca, tls.trustedCa);
    return tls;
  } catch (error) {
    throw error instanceof BadFile ? new BadOptions(error.message) : error;
  }
}

/**
 * Returns the first certificate of the file. Warns if it is not valid today, because clients will
 * refuse it.
 */
function certificateIn(option: string, path: string, pem: Buffer): X509Certificate | undefined {
  const [certificate] = certificatesIn(option, path, pem);
  const problem = certificate ? validityProblem(certificate) : null;
  if (problem !== null) console.error(`quorate bridge: ${option} ${path} ${problem}`);
  return certificate;
}
