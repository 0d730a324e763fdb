/** Defines the flags of `quorate migrate`, and opens its connections. */

import { createInterface } from 'node:readline/promises';
import { Writable } from 'node:stream';
import { type Command, InvalidArgumentError, Option } from 'commander';
import {
  certificatesOf,
  flagsOf,
  loginOf,
  withConnection,
} from '../../../cli/commands/connection.ts';
import { integer, warn } from '../../../cli/commands/flags.ts';
import { runCommand, withExample } from '../../../cli/commands/run.ts';
import type { Certificates } from '../../../cli/commands/transport.ts';
import { msOf } from '../../../client/util/time.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { abort, cutOver, follow, forceOpen } from './actions.ts';
import { notMigrating, quorateSourceAdvice } from './errors.ts';
import type { EtcdSource } from './etcd-source.ts';
import { lostSourceAdvice, type Options } from './migration.ts';
import { Report } from './report.ts';
import type { User } from './source-options.ts';
import { type MayRetry, Tenant } from './target.ts';

interface Flags {
  readonly from?: readonly string[];
  readonly finish?: true;
  readonly abort?: true;
  readonly replace?: true;
  readonly force?: true;
  readonly bumpRevision?: number;
  readonly acceptLoss?: true;
  readonly user?: string;
  readonly password?: string;
  readonly insecureSkipTlsVerify?: true;
  readonly serverCacert?: string;
  readonly serverCert?: string;
  readonly serverKey?: string;
}

/** How long --finish and --abort wait for a side that is unavailable. Following waits forever. */
const defaultRetryMs = 30_000;

/** Connection options that have another meaning here. */
const optionTexts: Readonly<Record<string, string>> = {
  '--cacert': 'CA certificate to verify etcd with (env: ETCDCTL_CACERT)',
  '--cert': 'TLS client certificate for etcd (env: ETCDCTL_CERT)',
  '--timeout':
    'how long --finish and --abort retry while etcd or Quorate is unavailable (default: 30s)',
};

export function defineMigrate(program: Command): void {
  const command = program
    .command('migrate')
    .description('copy a running etcd cluster into a tenant, and keep the copy in sync')
    .option('--from <urls>', 'client URLs of etcd, separated by commas', (text) =>
      text.split(',').map((item) => item.trim()),
    )
    .option('--finish', "verify the copy and open it for writes; stop etcd's clients first")
    .addOption(new Option('--abort', 'delete an unfinished copy').conflicts('finish'))
    .addOption(
      new Option(
        '--replace',
        'replace a tenant that already has data, which is kept like that of a deleted tenant',
      ).conflicts(['finish', 'abort']),
    )
    .option(
      '--force',
      'with --finish: open the copy without verifying it, if etcd is lost for good',
    )
    .option(
      '--bump-revision <n>',
      'with --force: raise the revision by this amount, and mark the history as compacted',
      integer,
    )
    .option(
      '--accept-loss',
      'with --finish: continue without data that cannot be copied, such as v2 keys',
    )
    .option('--user <name[:password]>', 'etcd user with the root role (env: ETCDCTL_USER)')
    .option('--password <password>', 'password of that user (env: ETCDCTL_PASSWORD)')
    .option('--insecure-skip-tls-verify', "do not verify etcd's certificate");
  withConnection(command)
    .option('--server-cacert <file>', 'CA certificate to verify Quorate with')
    .option('--server-cert <file>', 'TLS client certificate for Quorate')
    .option('--server-key <file>', 'private key of that certificate');
  for (const option of command.options)
    option.description = optionTexts[option.long ?? ''] ?? option.description;
  withExample(
    command,
    'quorate migrate --from https://10.0.0.9:2379 --cacert ca.pem --tenant prod',
  ).action(() => runCommand(command, migrate));
}

async function migrate(command: Command): Promise<number> {
  const flags = command.opts<Flags>();
  const { cacert = '', cert = '', key = '', json, timeout, ...connection } = flagsOf(command);
  if (flags.force && !flags.finish) throw new InvalidArgumentError('--force requires --finish');
  if (flags.bumpRevision !== undefined && !flags.force)
    throw new InvalidArgumentError('--bump-revision requires --finish --force');
  if (!flags.from && !flags.abort && !flags.force)
    throw new InvalidArgumentError(
      `--from is required; pass etcd's client URL${flags.finish ? `. ${lostSourceAdvice}` : ''}`,
    );
  const user = await userOf(flags);
  const report = new Report(json === true);
  const retryMs =
    flags.finish || flags.abort
      ? timeout
        ? msOf(timeout)
        : defaultRetryMs
      : Number.POSITIVE_INFINITY;
  const mayRetry: MayRetry = (error, sinceMs) => {
    if (steadyMs() - sinceMs >= retryMs) return false;
    report.note(`${error.message}; retrying`);
    return true;
  };
  const login = await loginOf(connection, (saved) => ({
    ...saved,
    ...serverCertificatesOf(flags),
  }));
  const tenant = new Tenant(login, user, mayRetry);
  let source: EtcdSource | undefined;
  try {
    const status = await tenant.status();
    if (status !== 'migrating' && (flags.finish || flags.abort)) throw notMigrating(tenant.name);
    if (flags.abort) return await abort(tenant, report);
    if (flags.from) source = await connect(flags, certificatesOf({ cacert, cert, key }), user);
    if (!source || flags.force)
      return await forceOpen(tenant, source, flags.bumpRevision ?? 0, report);
    const options: Options = {
      onStatus: (item) => report.status(item),
      onNote: (message) => report.note(message),
      mayRetry,
      tickMs: 1_000,
      quietMs: 2_000,
      acceptsLoss: flags.acceptLoss === true,
    };
    const run = { source, tenant, options, report };
    if (flags.finish) return await cutOver(run);
    return await follow(run, status, flags.replace === true);
  } finally {
    report.clear();
    source?.close();
  }
}

async function connect(
  flags: Flags,
  certificates: Certificates,
  user: User | null,
): Promise<EtcdSource> {
  const skipsVerification =
    flags.insecureSkipTlsVerify ?? process.env.ETCDCTL_INSECURE_SKIP_TLS_VERIFY === 'true';
  const hasTlsOptions = skipsVerification || Object.keys(certificates).length > 0;
  const endpoints = (flags.from ?? []).map((text) => endpointOf(text, hasTlsOptions));
  if (hasTlsOptions && endpoints.some(({ protocol }) => protocol === 'http:'))
    warn('the TLS options are ignored for etcd URLs that start with http:');
  // Loaded on demand, because no other client command needs grpc-js.
  const { EtcdSource } = await import('./etcd-source.ts');
  return new EtcdSource({ ...certificates, endpoints, user, skipsVerification });
}

/** As in etcdctl, `host:port` uses TLS if any TLS option is given. */
function endpointOf(text: string, hasTlsOptions: boolean): URL {
  const full = text.includes('://') ? text : `${hasTlsOptions ? 'https' : 'http'}://${text}`;
  const url = URL.parse(full);
  if (url?.username)
    throw new InvalidArgumentError('--from: pass the user with --user, not in the URL');
  if (!url || !/^https?:$/.test(url.protocol) || url.pathname !== '/')
    throw new InvalidArgumentError(
      `--from: "${text}" is not a client URL such as https://10.0.0.9:2379${url?.pathname.startsWith('/t/') ? `. ${quorateSourceAdvice}` : ''}`,
    );
  return url;
}

function serverCertificatesOf({ serverCacert, serverCert, serverKey }: Flags): Certificates {
  if (!serverCert !== !serverKey)
    throw new InvalidArgumentError('--server-cert and --server-key must be used together');
  return {
    ...(serverCacert && { cacert: serverCacert }),
    ...(serverCert && serverKey && { cert: serverCert, key: serverKey }),
  };
}

async function userOf(flags: Flags): Promise<User | null> {
  const given = flags.user || process.env.ETCDCTL_USER;
  const password = flags.password || process.env.ETCDCTL_PASSWORD;
  if (!given) {
    if (flags.password) throw new InvalidArgumentError('--password requires --user');
    return null;
  }
  if (password) return { name: given, password };
  const [, name = given, inline] = /^([^:]*):(.*)$/s.exec(given) ?? [];
  return { name, password: inline ?? (await promptPassword(name)) };
}

async function promptPassword(name: string): Promise<string> {
  if (!process.stdin.isTTY)
    throw new InvalidArgumentError(
      `the password of ${name} is missing; set ETCDCTL_PASSWORD, or pass --user ${name}:PASSWORD`,
    );
  process.stderr.write('Password: ');
  const hidden = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output: hidden, terminal: true });
  try {
    return await lines.question('');
  } finally {
    lines.close();
    process.stderr.write('\n');
  }
}
