// @module-tag posix
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it, vi } from 'vitest';
import { nodeOptionsOf } from '../../../self-hosted/node/cluster-flags.ts';
import { refuseUnusableCertificates } from '../../../self-hosted/node/serving/workerd-trial.ts';
import {
  forLoopback,
  type Issued,
  isAuthority,
  issue,
  onlyForServers,
} from '../../support/x509.ts';

const directory = mkdtempSync(join(tmpdir(), 'quorate-files-'));
afterAll(() => rmSync(directory, { recursive: true }));

const ca = issue('ca');
const issueWith = (options: Parameters<typeof issue>[4], issuer?: Issued) =>
  issue('node', issuer, [], 2049, options);
const selfSignedCa = issueWith({ extensions: [isAuthority, forLoopback] });

/** Returns the warnings. */
async function check(
  { cert, key }: Issued,
  authority: Issued,
  { host = '127.0.0.1', names = 'abc', save = (pem: string): string | Buffer => pem } = {},
) {
  const files = { peerCertFile: cert, peerKeyFile: key, peerTrustedCaFile: authority.cert };
  const paths = Object.entries(files).map(([flag, pem]) => {
    writeFileSync(join(directory, flag), save(pem));
    return [flag, join(directory, flag)];
  });
  const initialCluster = [...names].map((name, at) => `${name}=https://${host}:${at + 1}`).join();
  const node = nodeOptionsOf({ name: 'a', initialCluster, ...Object.fromEntries(paths) });
  const warn = vi
    .spyOn(console, 'warn')
    .mockImplementation(() => {})
    .mockClear();
  await refuseUnusableCertificates(null, node, directory);
  return warn.mock.calls.join();
}

it.each([
  ['CA:FALSE', selfSignedCa, selfSignedCa, {}],
  ['serverAuth,clientAuth', issueWith({ extensions: [forLoopback, onlyForServers] }, ca), ca, {}],
  ['P-256', issueWith({ namedCurve: 'P-521' }, ca), ca, {}],
  ['does not list ::1', issue('node', ca), ca, { host: '[::1]' }],
])('names the flag, the subject and the fix: %s', async (fix, leaf, authority, options) => {
  const message = new RegExp(`^Cannot use --peer-cert-file .+ \\(CN=node\\): .*${fix}`);
  await expect(check(leaf, authority, options)).rejects.toThrow(message);
});

it('only warns a single node, which has no peer to connect to', async () => {
  expect(await check(selfSignedCa, selfSignedCa, { names: 'a' })).toContain('CA:FALSE');
});

it('accepts a self-signed certificate that is not a CA', async () => {
  const leaf = issueWith({ extensions: [forLoopback] });
  expect(await check(leaf, leaf)).toBe('');
});

it('accepts a chain whose root or intermediate CA is trusted', { tags: 'long' }, async () => {
  const middle = issue('middle', ca, [], 2049, { extensions: [isAuthority] });
  const leaf = issue('node', middle);
  for (const trusted of [ca, middle])
    expect(await check({ ...leaf, cert: leaf.cert + middle.cert }, trusted)).toBe('');
});

it.each<[string, (pem: string) => string | Buffer]>([
  ['a BOM and CRLF', (pem) => `\ufeff${pem.replaceAll('\n', '\r\n')}`],
  ['UTF-16', (pem) => Buffer.from(`\ufeff${pem}`, 'utf16le')],
  ['a title, indentation and blank lines', (pem) => `Clé\n${pem}`.replaceAll('\n', ' \n\n\t ')],
  ['no line breaks', (pem) => pem.replaceAll('\n', ' ')],
])('accepts files with %s', async (_, save) => {
  expect(await check(issue('node', ca), ca, { save })).toBe('');
});
