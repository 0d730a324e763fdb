/**
 * Reads and validates TLS files before anything starts. Each error is a one-line message for the
 * operator.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { type TlsPolicy, type TlsPolicyFlags, tlsPolicyOf } from './tls-policy.ts';

export interface Certificates {
  /** The certificate chain in PEM, starting with this node's certificate. */
  readonly chain: string;
  readonly key: string;
  /** The certificate's flag and path, for messages. */
  readonly source: string;
  /**
   * The trusted CAs in PEM, one of which must have signed the peer's certificate. If the list is
   * empty, clients need no certificate, and servers are verified against the system's CAs.
   */
  readonly authorities: readonly string[];
  readonly policy: TlsPolicy;
}

/** A TLS file is missing or invalid. The message names the option and the file. */
export class BadFile extends Error {
  override readonly name = 'BadFile';
}

export interface CertificateFlags extends TlsPolicyFlags {
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
  readonly trustedCaFile?: string | undefined;
  /** This is a string if it comes from an environment variable. */
  readonly clientCertAuth?: boolean | string | undefined;
}

/**
 * Returns null if the URL is http. `prefix` is '--peer-' for flags such as --peer-cert-file. Peers
 * present the same certificate as servers and as clients, so their own CA must have signed it.
 */
export function readCertificates(
  prefix: '--' | '--peer-',
  { certFile, keyFile, trustedCaFile, clientCertAuth, ...policyFlags }: CertificateFlags,
  isSecure: boolean,
): Certificates | null {
  const [certFlag, keyFlag] = [`${prefix}cert-file`, `${prefix}key-file`];
  const caFlag = `${prefix}trusted-ca-file`;
  const requiresClientCert = isOn(clientCertAuth, `${prefix}client-cert-auth`);
  const policy = tlsPolicyOf(policyFlags);
  if (!isSecure) {
    if (certFile ?? keyFile ?? trustedCaFile ?? (requiresClientCert || undefined))
      throw new BadFile(`${certFlag} and the related TLS flags require an https URL`);
    return null;
  }
  if (certFile === undefined || keyFile === undefined)
    throw new BadFile(`An https URL requires ${certFlag} and ${keyFlag}`);
  if (requiresClientCert && trustedCaFile === undefined)
    throw new BadFile(`${prefix}client-cert-auth requires ${caFlag}`);
  const certificates = certificatesIn(certFlag, certFile, readPem(certFlag, certFile));
  const key = keyIn(keyFlag, keyFile, readPem(keyFlag, keyFile));
  const leaf = certificates[0] as X509Certificate;
  if (!leaf.checkPrivateKey(key))
    throw new BadFile(`${keyFlag} ${keyFile} does not match ${certFlag} ${certFile}`);
  assertCurrentlyValid(certFlag, certFile, leaf);
  const authorities =
    trustedCaFile === undefined
      ? []
      : certificatesIn(caFlag, trustedCaFile, readPem(caFlag, trustedCaFile));
  if (trustedCaFile !== undefined) {
    if (authorities.every((certificate) => validityProblem(certificate) !== null))
      assertCurrentlyValid(caFlag, trustedCaFile, authorities[0] as X509Certificate);
    if (prefix === '--peer-' && issuersOf(certificates, authorities).length === 0)
      throw new BadFile(
        `${certFlag} ${certFile} (${subjectOf(leaf)}) is not signed by ${caFlag} ${trustedCaFile}; add its CA to that file, and append any intermediate CAs to ${certFile}`,
      );
  }
  return {
    chain: certificates.join(''),
    key: String(key.export({ type: 'pkcs8', format: 'pem' })),
    source: `${certFlag} ${certFile}`,
    authorities: authorities.map(String),
    policy,
  };
}

/** Reads a boolean flag in the spellings that etcd accepts. */
export function isOn(flag: boolean | string | undefined, name = '--client-cert-auth'): boolean {
  if (typeof flag !== 'string') return flag === true;
  if (/^(1|t|true)$/i.test(flag)) return true;
  if (/^(0|f|false|)$/i.test(flag)) return false;
  throw new Error(`Invalid ${name} ${flag}: expected true or false`);
}

const pemBlock = /(-----BEGIN [A-Z\d ]+-----)([A-Za-z\d+/=\s]+)(-----END [A-Z\d ]+-----)/g;

/** Repairs what editors and shells do to a PEM file: its encoding, indentation and line breaks. */
export function readPem(option: string, path: string): Buffer {
  try {
    // PEM is ASCII, so it needs no decoder, even if PowerShell has appended UTF-16 to a file in UTF-8.
    const ascii = readFileSync(path, 'latin1').replace(/[^\n\r -~]/g, '');
    const wrapped = ascii.replace(pemBlock, (_, begin, body: string, end) => {
      return `\n${begin}\n${body.replace(/\s/g, '').replace(/.{1,64}/g, '$&\n')}${end}\n`;
    });
    return Buffer.from(wrapped.replace(/^\s+/gm, ''));
  } catch (error) {
    throw new BadFile(`${option} ${path}: ${(error as Error).message}`);
  }
}

/** Returns the certificates in `pem`. Throws if there are none. */
export function certificatesIn(option: string, path: string, pem: Buffer): X509Certificate[] {
  const blocks = /-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----/gs;
  try {
    const found = pem.toString('latin1').match(blocks) ?? [];
    if (found.length > 0) return found.map((certificate) => new X509Certificate(certificate));
  } catch {
    // The file has PEM markers, but no valid certificate between them.
  }
  throw new BadFile(`${option} ${path} does not contain a PEM certificate`);
}

/** Parses certificates that `certificatesIn` has accepted before. */
export const parseChain = (pem: string) => certificatesIn('', '', Buffer.from(pem));

/** One line for the log. Node escapes control characters within the names. */
export function subjectOf(certificate: X509Certificate | undefined): string {
  return certificate?.subject?.replaceAll('\n', ', ').slice(0, 256) || 'no subject';
}

type Environment = Readonly<Record<string, string | undefined>>;

/** The certificates, in PEM, in the file that the variable names. */
export function authoritiesIn(env: Environment, name: string): string[] {
  const path = env[name]?.trim();
  return path ? certificatesIn(name, path, readPem(name, path)).map(String) : [];
}

/** Returns the private CAs that Node trusts, which must be passed to workerd explicitly. */
export function extraAuthorities(env: Environment): string[] {
  try {
    return authoritiesIn(env, 'NODE_EXTRA_CA_CERTS');
  } catch {
    // Node has already warned about this file, and runs without it.
    return [];
  }
}

const encrypted = /^(-----BEGIN ENCRYPTED PRIVATE KEY-----|Proc-Type: 4,ENCRYPTED)/m;

export function keyIn(option: string, path: string, pem: Buffer): KeyObject {
  if (encrypted.test(pem.toString('latin1')))
    throw new BadFile(
      `${option} ${path} is encrypted; decrypt it with: openssl pkey -in ${path} -out FILE`,
    );
  try {
    return createPrivateKey(pem);
  } catch {
    throw new BadFile(`${option} ${path} does not contain a PEM private key`);
  }
}

/** Returns why the certificate is not valid at this time, or null if it is. */
export function validityProblem({ validFrom, validTo }: X509Certificate): string | null {
  const now = Date.now();
  const isValid = Date.parse(validFrom) <= now && now <= Date.parse(validTo);
  return isValid
    ? null
    : `${now > Date.parse(validTo) ? 'has expired' : 'is not valid yet'} (valid from ${validFrom} to ${validTo})`;
}

function assertCurrentlyValid(option: string, path: string, certificate: X509Certificate): void {
  const problem = validityProblem(certificate);
  if (problem !== null) throw new BadFile(`${option} ${path} ${problem}`);
}

export interface Period {
  readonly expiresMs: number;
  readonly lifetimeMs: number;
}

/**
 * The validity of the chain's first certificate to expire, and of the trusted CA that signed the chain. Other CAs
 * are spares. If none signed it, as with a CA that is only for clients, the last to expire counts.
 */
export function periodsOf(tls: Pick<Certificates, 'chain' | 'authorities'>): {
  readonly chain: Period | undefined;
  readonly authority: Period | undefined;
} {
  const byExpiry = (certificates: readonly X509Certificate[]) =>
    certificates
      .map(({ validFrom, validTo }) => {
        const expiresMs = Date.parse(validTo);
        return { expiresMs, lifetimeMs: expiresMs - Date.parse(validFrom) };
      })
      .sort((a, b) => a.expiresMs - b.expiresMs);
  const [chain, authorities] = [parseChain(tls.chain), tls.authorities.flatMap(parseChain)];
  const issuers = issuersOf(chain, authorities);
  return {
    chain: byExpiry(pathOf(chain))[0],
    authority: byExpiry(issuers.length > 0 ? issuers : authorities).at(-1),
  };
}

function isSignedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  const isNamed = certificate.checkIssued(issuer) || certificate.raw.equals(issuer.raw);
  return isNamed && certificate.verify(issuer.publicKey);
}

/** The first certificate, its issuer and so on, as far as the chain contains them. */
function pathOf(chain: readonly X509Certificate[]): X509Certificate[] {
  const path = chain.slice(0, 1);
  for (const last of path) {
    const next = chain.find((issuer) => !path.includes(issuer) && isSignedBy(last, issuer));
    if (next) path.push(next);
  }
  return path;
}

function issuersOf(chain: readonly X509Certificate[], authorities: readonly X509Certificate[]) {
  const path = pathOf(chain);
  return authorities.filter((issuer) => path.some((signed) => isSignedBy(signed, issuer)));
}
