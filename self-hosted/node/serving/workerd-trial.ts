/**
 * Finds out whether workerd can use a certificate. Its TLS library is stricter than Node's and etcd's, so a
 * short-lived workerd loads the files and, for a peer certificate, connects to itself.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import {
  BadFile,
  type Certificates,
  parseChain,
  subjectOf,
} from '../../../cli/system/certificates.ts';
import { hostOf } from '../../../cli/system/host.ts';
import { readCluster } from './cluster-file.ts';
import type { NodeOptions } from './node-options.ts';
import { createDirectory } from './private-directory.ts';
import { tlsOptions } from './workerd-config.ts';
import { runDirectoryOf, workerdPath } from './workerd-process.ts';

const trialTimeoutMs = 30_000;

/** workerd's errors, each with its reason and fix. */
const explanations: readonly (readonly [RegExp, string])[] = [
  [
    /CaUsedAsEndEntity/,
    'it is a CA certificate, which openssl req -x509 creates by default. Create it again with -addext basicConstraints=critical,CA:FALSE',
  ],
  [
    /not valid for name/,
    'it does not list HOST, the host of this node’s peer URL. Reissue it with that subject alternative name',
  ],
  [
    /extended key usage/,
    'a node is both a server and a client of its peers. Reissue it with extendedKeyUsage=serverAuth,clientAuth',
  ],
  [
    /parse private key/,
    'its key type is not supported. Reissue it with an ECDSA P-256 or P-384, Ed25519, or 2048- to 4096-bit RSA key',
  ],
  [
    /UnsupportedSignatureAlgorithm|BadSignature/,
    'its signature is not supported. Sign it with SHA-256 or SHA-384, using a CA with an ECDSA P-256 or P-384 key, or an RSA key of at least 2048 bits',
  ],
  [
    /UnsupportedCertVersion/,
    'it is an X.509 version 1 certificate. Reissue it with a subject alternative name, which makes it version 3',
  ],
  [
    /UnsupportedCriticalExtension/,
    'it has an unsupported critical extension. Reissue it without marking that extension as critical',
  ],
  [
    /UnknownIssuer/,
    'its CA is not trusted. Set --peer-trusted-ca-file, and append any intermediate CAs to the certificate file',
  ],
];

/** Throws BadFile before a node starts with certificates that would keep it from serving. */
export async function refuseUnusableCertificates(
  client: Certificates | null,
  node: NodeOptions | null,
  dataDirectory: string,
): Promise<void> {
  const check = async (tls: Certificates, peerUrl: string | null) => {
    // In a container, only the data directory may be writable.
    for (const parent of [tmpdir(), runDirectoryOf(dataDirectory)])
      try {
        return await tryCertificates(tls, peerUrl, parent);
      } catch (error) {
        if (error instanceof BadFile) throw error;
      }
    console.warn(`Warning: could not check whether workerd can use ${tls.source}`);
  };
  if (client) await check(client, null);
  if (!node?.tls) return;
  const { nodes } = readCluster(dataDirectory) ?? node;
  try {
    await check(node.tls, nodes.find(({ name }) => name === node.name)?.url ?? null);
  } catch (error) {
    if (nodes.length > 1) throw error;
    // A single node works if workerd can load the certificate.
    await check(node.tls, null);
    console.warn(`Warning: no other node will be able to join. ${(error as Error).message}`);
  }
}

/**
 * `peerUrl` is this node's, or null for the certificate of a client port. Temporary files go in `parent`.
 * Throws BadFile if workerd rejects the certificate, and another error if the trial could not run.
 */
export async function tryCertificates(
  tls: Certificates,
  peerUrl: string | null,
  parent: string,
): Promise<void> {
  const host = peerUrl === null ? '' : hostOf(new URL(peerUrl));
  createDirectory(parent);
  const cwd = mkdtempSync(join(parent, 'quorate-trial-'));
  try {
    writeFileSync(join(cwd, 'key'), tls.key, { mode: 0o600 });
    writeFileSync(join(cwd, 'config.capnp'), trialConfig(tls, host));
    const options = { cwd, timeout: trialTimeoutMs, killSignal: 'SIGKILL' } as const;
    await promisify(execFile)(workerdPath(), ['test', 'config.capnp'], options);
  } catch (error) {
    const { stderr = '' } = error as { readonly stderr?: string };
    const reported = /TLS (?:configuration|handshake failed): (.*)/.exec(stderr)?.[1];
    if (reported === undefined) throw error;
    const explanation =
      explanations.find(([pattern]) => pattern.test(stderr))?.[1].replace('HOST', host) ??
      `workerd reports "${reported}". Reissue the certificate, or the CA that is at fault`;
    const subject = subjectOf(parseChain(tls.chain)[0]);
    throw new BadFile(`Cannot use ${tls.source} (${subject}): ${explanation}`);
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
}

function trialConfig(tls: Certificates, host: string): string {
  const options = `tlsOptions = ${tlsOptions(tls, 'key')}`;
  const connect = host === '' ? '' : "await env.SELF.fetch('http://self/')";
  const script = `export default { fetch: () => new Response(), async test(_, env) { ${connect} } }`;
  const name = JSON.stringify(host || 'localhost');
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "trial", worker = (
      compatibilityDate = "2025-01-01",
      modules = [(name = "trial.js", esModule = "${script}")],
      bindings = [(name = "SELF", service = "self")],
    )),
    (name = "self", external = (address = "unix:socket", https = (${options}, certificateHost = ${name}))),
  ],
  sockets = [(name = "socket", address = "unix:socket", https = (${options}), service = "trial")],
);
`;
}
