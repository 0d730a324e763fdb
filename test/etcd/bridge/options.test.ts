/** Tests the parsing of the bridge's command line. */

import { readFileSync } from 'node:fs';
import { describe, expect, it, vi } from 'vitest';
import { BadOptions, readOptions } from '../../../etcd/node/bridge/options.ts';
import { certPath } from '../../support/cert-path.ts';

const pair = ['--cert', certPath('server.pem'), '--key', certPath('server.key')];

function options(...args: string[]) {
  const read = readOptions(args, {} as NodeJS.ProcessEnv);
  if (read === 'help') throw new Error('no options');
  return read;
}

describe('--target', () => {
  it.each([
    ['http://127.0.0.1:2379', 'http://127.0.0.1:2379'],
    ['https://kv.example/', 'https://kv.example'],
    ['http://[::1]:2379', 'http://[::1]:2379'],
  ])('accepts %s', (text, url) => {
    expect(options('--target', text).target.url).toBe(url);
  });

  it.each([
    'http://127.0.0.1:2379/t/tenant',
    'http://127.0.0.1:2379//',
    'http://127.0.0.1:2379/?a=b',
    'http://user:password@127.0.0.1:2379',
    'ftp://127.0.0.1',
    'http://a:1,',
    'http://a:1,b:1',
    '127.0.0.1:2379',
    '',
  ])('rejects "%s"', (text) => {
    expect(() => options('--target', text)).toThrow('expected a URL without a path');
  });
});

describe('several targets', () => {
  it('are separated by commas or repeated, and each counts once', () => {
    const { target } = options(
      '--target',
      'http://a:1, http://b:1/',
      '--target',
      'http://c:1,http://a:1',
    );
    expect(target).toMatchObject({ url: 'http://a:1', otherUrls: ['http://b:1', 'http://c:1'] });
  });

  it('come from QUORATE_TARGET unless --target is given', () => {
    const read = (QUORATE_TARGET: string, ...args: string[]) =>
      readOptions(args, { QUORATE_TARGET } as unknown as NodeJS.ProcessEnv);
    expect(read('http://a:1,http://b:1')).toMatchObject({
      target: { url: 'http://a:1', otherUrls: ['http://b:1'] },
    });
    expect(read('a', '--target', 'http://c:1')).toMatchObject({ target: { url: 'http://c:1' } });
    expect(() => read('a')).toThrow('Invalid QUORATE_TARGET a');
    expect(() => read('')).toThrow('Invalid QUORATE_TARGET');
    expect(() => read('http://a:1', '--tenant', '')).toThrow('--tenant is empty');
  });
});

it.each([
  [['--target-cert', certPath('alice.pem')], 'must be used together'],
  [
    ['--target-cacert', certPath('make.sh')],
    /--target-cacert .* does not contain a PEM certificate/,
  ],
  [
    ['--target-cert', certPath('alice.pem'), '--target-key', certPath('server.key')],
    'does not match',
  ],
  [['--target-cacert', certPath('authority.pem'), '--target', 'http://b'], 'require https targets'],
])('invalid certificate flags for the targets are rejected (%#)', (args, why) => {
  expect(() => options('--target', 'https://a', ...args)).toThrow(BadOptions);
  expect(() => options('--target', 'https://a', ...args)).toThrow(why);
});

it('an excess argument is not printed, because it may be a token', () => {
  expect(() => options('--token', 'Bearer', 's3cret')).toThrow(
    /^too many arguments.* but got 1\.$/,
  );
});

it('a duration is spelled as in the other commands', () => {
  const { keepAlive } = options('--grpc-keepalive-interval=1d', '--grpc-keepalive-timeout=1.5s');
  expect(keepAlive).toMatchObject({ intervalMs: 86_400_000, timeoutMs: 1_500 });
});

it('an invalid number, duration or address is rejected', () => {
  for (const [option, text] of [
    ['--max-connections', '0'],
    ['--max-connections', 'many'],
    ['--grpc-keepalive-interval', '2'],
    ['--grpc-keepalive-interval', '0s'],
    ['--grpc-keepalive-timeout', '1000h'],
    ['--grpc-keepalive-min-time', '-1s'],
    ['--listen', '2389'],
  ] as const)
    expect(() => options(`${option}=${text}`)).toThrow(`Invalid ${option} ${text}: expected`);
});

it("the keep-alive defaults match etcd's", () => {
  expect(options().keepAlive).toEqual({
    intervalMs: 7_200_000,
    timeoutMs: 20_000,
    minTimeMs: 5_000,
  });
});

describe('certificates', () => {
  it('are loaded with their key', () => {
    const { tls } = options(
      ...pair,
      '--trusted-ca',
      certPath('authority.pem'),
      '--client-cert-auth',
    );
    expect(tls?.key).toEqual(readFileSync(certPath('server.key')));
    expect(tls?.clientCertAuth).toBe(true);
  });

  it.each([
    ['a certificate without its key', pair.slice(0, 2), '--cert and --key must be used together'],
    ['client certificates without TLS', ['--client-cert-auth'], 'require --cert and --key'],
    ['client certificates without a CA', [...pair, '--client-cert-auth'], 'requires --trusted-ca'],
    ['a tenant without a CA', [...pair, '--client-cert-tenant'], 'requires --trusted-ca'],
    [
      'a tenant from both the certificate and --tenant',
      [...pair, '--trusted-ca', certPath('authority.pem'), '--client-cert-tenant', '--tenant', 'a'],
      'cannot be used with --tenant',
    ],
    ['a missing file', ['--cert', '/nowhere', '--key', '/nowhere'], 'ENOENT'],
    [
      'a key of another certificate',
      ['--cert', certPath('server.pem'), '--key', certPath('alice.key')],
      /--key .*alice.key does not match --cert .*server.pem/,
    ],
    [
      'an invalid certificate file',
      ['--cert', certPath('make.sh'), '--key', certPath('server.key')],
      /--cert .*make.sh does not contain a PEM certificate/,
    ],
    [
      'an invalid key file',
      ['--cert', certPath('server.pem'), '--key', certPath('server.pem')],
      /--key .*server.pem does not contain a PEM private key/,
    ],
    [
      'an invalid CA file',
      [...pair, '--trusted-ca', certPath('make.sh'), '--client-cert-auth'],
      /--trusted-ca .*make.sh does not contain a PEM certificate/,
    ],
  ])('reject %s', (_, args, why) => {
    expect(() => options(...args)).toThrow(BadOptions);
    expect(() => options(...args)).toThrow(why);
  });

  it('that have expired are accepted with a warning', () => {
    const logged = vi.spyOn(console, 'error').mockReturnValue();
    options('--cert', certPath('expired.pem'), '--key', certPath('expired.key'));
    expect(logged.mock.calls.join()).toMatch(/expired.pem has expired \(valid from .* to /);
    logged.mockRestore();
  });
});

describe('QUORATE_TOKEN', () => {
  const read = (...args: string[]) =>
    readOptions(args, { QUORATE_TOKEN: 'shell' } as unknown as NodeJS.ProcessEnv);
  const exposed = ['--listen', '127.0.0.1:1', '--listen', '0.0.0.0:1'];

  it.each([[exposed], [['--listen', '[::]:1']], [['--listen', 'host:1']], [[...exposed, ...pair]]])(
    'is not shared with everyone who can reach %j',
    (args) => expect(() => read(...args)).toThrow('Unset QUORATE_TOKEN'),
  );

  it.each([
    [[], 'shell'],
    [['--listen', '[::1]:1', '--listen', 'localhost:1'], 'shell'],
    [[...exposed, ...pair, '--trusted-ca', certPath('authority.pem')], 'shell'],
    [[...exposed, '--token', 'chosen'], 'chosen'],
  ])('allows %j', (args, token) => expect(read(...args)).toMatchObject({ target: { token } }));
});
