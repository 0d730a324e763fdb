/** etcd's flags, variables and configuration file, without starting a server. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command } from 'commander';
import { afterAll, describe, expect, it } from 'vitest';
import { tlsPolicyOf } from '../../cli/system/tls-policy.ts';
import { bridgeFlagsIn, effectiveFlags, settingsIn } from '../../self-hosted/node/etcd-flags.ts';
import { jsonLine } from '../../self-hosted/node/log-format.ts';
import { defineServe } from '../../self-hosted/node/serve.ts';
import { settingsFromEnvironment } from '../../self-hosted/node/settings.ts';

const directory = mkdtempSync(join(tmpdir(), 'quorate-flags-'));
afterAll(() => rmSync(directory, { recursive: true }));

/** Parses the flags. Throws the error that the command would print. */
function read(args: string[], env = {}) {
  const command = new Command();
  defineServe(command, { worker: () => Promise.reject() });
  const writeErr = (text: string) => {
    throw new Error(text);
  };
  command.action(() => {}).configureOutput({ writeErr });
  return effectiveFlags(command.parse(args, { from: 'user' }), env as NodeJS.ProcessEnv);
}

const path = join(directory, 'etcd.yml');
function readFile(content: string | Buffer, args: string[] = [], env = {}) {
  writeFileSync(path, content);
  return read(['--config-file', path, ...args], env);
}

describe('an unsupported flag', () => {
  it.each([
    [['--bcrypt-cost=12'], /--bcrypt-cost\. It is safe to drop/],
    [['--experimental-compaction-batch-limit', '10'], /It is safe to drop/],
    [['--auto-tls'], /not safe to drop.*not be encrypted/],
    [['--auto-tls=false'], /It is safe to drop/],
    [['--max-txn-ops', '128'], /It is safe to drop/],
    [['--max-txn-ops', '1024'], /not safe to drop.*always 128/],
    [['--client-crl-file=crl.pem'], /not safe to drop.*revoked/],
    [['--colour'], /cannot tell whether it is safe to drop/],
    [['--data-dri', 'x'], /Did you mean --data-dir\?\)\n$/],
  ])('%j is refused with advice', (args, message) => {
    expect(() => read(args)).toThrow(message);
  });

  it('gets a warning when it is a variable that is not safe to drop', () => {
    const env = { ETCD_INITIAL_CLUSTER: 'a=x', ETCD_MAX_TXN_OPS: '999', ETCD_BCRYPT_COST: '12' };
    expect(read([], env).warnings).toEqual([expect.stringMatching(/ETCD_MAX_TXN_OPS.*not safe/)]);
  });
});

it('a cluster node takes flags from the environment unless they are given', () => {
  const env = { ETCD_LOG_FORMAT: 'json', ETCD_TLS_MIN_VERSION: 'TLS1.2' };
  expect(read([], env).flags).toEqual({});
  expect(read(['--initial-cluster=a=x', '--tls-min-version=TLS1.3'], env).flags).toMatchObject({
    logFormat: 'json',
    tlsMinVersion: 'TLS1.3',
  });
});

it('a standalone server warns of the variables that it does not read', () => {
  const env = { ETCD_DATA_DIR: 'a', ETCD_CLIENT_CERT_AUTH: 'false', ETCD_VERSION: '3.5.0' };
  expect(read(['--data-dir=b'], env).warnings).toEqual([
    expect.stringMatching(/as flags instead: ETCD_CLIENT_CERT_AUTH$/),
  ]);
});

describe('a security setting is never ignored', () => {
  it.each([
    ['ETCD_CLIENT_CERT_AUTH', 'true', /pass --client-cert-auth instead/],
    ['ETCD_TRUSTED_CA_FILE', 'ca.pem', /pass --trusted-ca-file instead/],
    ['ETCD_CERT_FILE', 'a.pem', /pass --cert-file instead/],
    ['ETCD_TLS_MIN_VERSION', 'TLS1.3', /pass --tls-min-version instead/],
    ['ETCD_CLIENT_CRL_FILE', 'crl.pem', /does not support ETCD_CLIENT_CRL_FILE.*revoked/],
    ['ETCD_AUTO_TLS', 'true', /not be encrypted/],
  ])('%s on a standalone server', (name, value, message) => {
    expect(() => read([], { [name]: value })).toThrow(message);
  });

  it('unless a flag overrides its variable, or it concerns peers that do not exist', () => {
    const env = { ETCD_CERT_FILE: 'a.pem', ETCD_PEER_CERT_FILE: 'peer.pem' };
    expect(read(['--cert-file=b.pem'], env).flags).toEqual({ certFile: 'b.pem' });
  });

  it('beside a configuration file, or at its top level', () => {
    const move = /no effect; move the setting into .*etcd\.yml/;
    expect(() => readFile('data-dir: a', ['--client-cert-auth'])).toThrow(move);
    expect(() => readFile('data-dir: a', [], { ETCD_TRUSTED_CA_FILE: 'ca.pem' })).toThrow(move);
    expect(() => readFile('client-cert-auth: true')).toThrow('under client-transport-security');
    const inBlock = 'client-cert-auth: true\nclient-transport-security:\n  client-cert-auth: true';
    expect(readFile(inBlock, ['--client-cert-auth']).flags.clientCertAuth).toBe('true');
  });
});

it.each(['--quota-backend-bytes=8589934592', '--auto-compaction-mode=daily'])(
  'the error for %s names the flag',
  (arg) => {
    const env = settingsIn(read([arg]).flags) as NodeJS.ProcessEnv;
    expect(() => settingsFromEnvironment(env)).toThrow(arg.split('=')[0]);
  },
);

it('--experimental-watch-progress-notify-interval is an alias of the stable flag', () => {
  const { flags } = read(['--experimental-watch-progress-notify-interval=5s']);
  expect(bridgeFlagsIn(flags)).toEqual({ watchProgressNotifyInterval: '5s' });
});

it('--max-request-bytes above the platform’s limit is refused, and the limit is named', () => {
  const settings = (bytes: number) =>
    settingsFromEnvironment(
      settingsIn(read([`--max-request-bytes=${bytes}`]).flags) as NodeJS.ProcessEnv,
    );
  expect(settings(1_572_864).variables?.MAX_REQUEST_BYTES).toBe('1572864');
  expect(() => settings(1_572_865)).toThrow(/--max-request-bytes.*1 to 1572864/);
});

describe('a configuration file', () => {
  const text = `# A node
name: a
wal-dir:
initial-cluster: a=https://10.0.0.1:2380
quota-backend-bytes: 4294967296
watch-progress-notify-interval: 5000000000
cipher-suites: [A, B]
client-transport-security:
  cert-file: a.pem
  client-cert-auth: yes
  auto-tls: false
peer-transport-security:
  key-file: peer.key
  allowed-cn:
`;
  const windows = `\ufeff${text.replaceAll('\n', '\r\n')}`;

  it.each([
    ['UTF-8', text],
    ['UTF-8 with a byte-order mark and CRLF', windows],
    ['UTF-8 with carriage returns as line ends', text.replaceAll('\n', '\r')],
    ['UTF-16', Buffer.from(windows, 'utf16le')],
    ['big-endian UTF-16', Buffer.from(windows, 'utf16le').swap16()],
  ])('is read in %s', (_, content) => {
    expect(readFile(content).flags).toEqual({
      configFile: path,
      name: 'a',
      initialCluster: 'a=https://10.0.0.1:2380',
      quotaBackendBytes: '4294967296',
      watchProgressNotifyInterval: '5000ms',
      cipherSuites: 'A,B',
      certFile: 'a.pem',
      clientCertAuth: 'true',
      peerKeyFile: 'peer.key',
    });
  });

  it('replaces flags and variables', () => {
    const env = { ETCD_INITIAL_CLUSTER: 'a=x' };
    const { flags, warnings } = readFile('data-dir: a', ['--data-dir=b', '--name=b'], env);
    expect(flags).toEqual({ dataDir: 'a', configFile: path });
    expect(warnings).toEqual([expect.stringMatching(/: --name --data-dir ETCD_INITIAL_CLUSTER$/)]);
    expect(read([], { ETCD_CONFIG_FILE: path }).flags).toEqual({ dataDir: 'a' });
  });

  it('may contain settings that have no effect, which are reported', () => {
    const { flags, warnings } = readFile("name: a\nproxy: 'off'\npeer-cert-file: a\ncolour: red");
    expect(flags).toEqual({ configFile: path });
    expect(warnings).toEqual([expect.stringMatching(/: name proxy peer-cert-file colour$/)]);
  });

  it.each([
    ['peer-transport-security:\n  allowed-cn: [a]', /allowed-cn\. It is not safe to drop/],
    ['', /has no settings/],
    ['# A node client-transport-security: client-cert-auth: true', /has no settings/],
    ['data-dir:\nclient-transport-security:', /has no settings/],
    ['discovery-srv: example.com', /not safe to drop/],
    ['initial-cluster-state: existing', /requires initial-cluster/],
    ['name: a\nname: b', /etcd\.yml: .*unique at line 2/],
    ['ETCD_NAME=a', /must consist of "key: value" lines/],
    ['client-transport-security: true', /client-transport-security must consist/],
  ])('with %j is refused', (content, message) => {
    expect(() => readFile(content)).toThrow(message);
  });

  it('can force a new cluster, which a leftover variable cannot', () => {
    expect(readFile('force-new-cluster: yes').flags.forceNewCluster).toBe('true');
    const { flags, warnings } = read([], {
      ETCD_INITIAL_CLUSTER: 'a=http://a:1',
      ETCD_FORCE_NEW_CLUSTER: 'true',
    });
    expect(flags.forceNewCluster).toBeUndefined();
    expect(warnings.join()).toContain('pass --force-new-cluster as a flag');
  });

  it('must exist', () => {
    expect(() => read(['--config-file', join(directory, 'none')])).toThrow(/none: ENOENT/);
  });
});

describe('the TLS policy', () => {
  const gcm = 'TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256';

  it('omits insecure suites, and disables TLS 1.2 if none of its suites is listed', () => {
    expect(tlsPolicyOf({ cipherSuites: `${gcm},TLS_RSA_WITH_RC4_128_SHA` })).toEqual({
      minVersion: 'TLSv1.2',
      ciphers: ['ECDHE-RSA-AES128-GCM-SHA256'],
    });
    expect(tlsPolicyOf({ cipherSuites: 'TLS_AES_128_GCM_SHA256' }).minVersion).toBe('TLSv1.3');
  });

  it.each([
    [{ tlsMinVersion: 'TLS1.1' }, /expected TLS1.2 or TLS1.3/],
    [{ cipherSuites: 'AES128-SHA' }, /Unknown cipher suite AES128-SHA/],
    [{ cipherSuites: 'TLS_RSA_WITH_RC4_128_SHA' }, /only insecure/],
    [{ tlsMinVersion: 'TLS1.3', cipherSuites: gcm }, /applies only to TLS 1.2/],
  ])('%j is refused', (flags, message) => {
    expect(() => tlsPolicyOf(flags)).toThrow(message);
  });
});

it('a JSON log line keeps the fields of a line that is JSON already', () => {
  expect(JSON.parse(jsonLine('info', '{"ms":3}'))).toMatchObject({ level: 'info', ms: 3 });
  expect(JSON.parse(jsonLine('warn', '{a\nb'))).toMatchObject({ level: 'warn', msg: '{a\nb' });
});

it.each([
  ['```yaml\nname: a\n```\n', 'remove the Markdown fence (```) in line 1'],
  [
    'name: a\ndata-dir:\u00a0data\nlog-level: info',
    'replace the no-break space (U+00A0) in line 2',
  ],
])('names the mistake in the pasted file %j', (text, advice) => {
  expect(() => readFile(text)).toThrow(advice);
});
