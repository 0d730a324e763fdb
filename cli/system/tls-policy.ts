/** etcd's --tls-min-version and --cipher-suites, translated for Node and workerd. */

export interface TlsPolicyFlags {
  readonly tlsMinVersion?: string | undefined;
  readonly cipherSuites?: string | undefined;
}

export interface TlsPolicy {
  readonly minVersion: 'TLSv1.2' | 'TLSv1.3';
  /**
   * OpenSSL's names of the suites allowed in TLS 1.2. If it is empty, the runtime's default
   * applies.
   */
  readonly ciphers: readonly string[];
}

/** As in Go, these are always enabled. */
const tls13Suites = [
  'TLS_AES_128_GCM_SHA256',
  'TLS_AES_256_GCM_SHA384',
  'TLS_CHACHA20_POLY1305_SHA256',
];

/** Maps Go's cipher suite names to OpenSSL's. */
const tls12Suites = new Map([
  ...['ECDSA', 'RSA'].flatMap((key): [string, string][] => [
    [`TLS_ECDHE_${key}_WITH_AES_128_GCM_SHA256`, `ECDHE-${key}-AES128-GCM-SHA256`],
    [`TLS_ECDHE_${key}_WITH_AES_256_GCM_SHA384`, `ECDHE-${key}-AES256-GCM-SHA384`],
    [`TLS_ECDHE_${key}_WITH_CHACHA20_POLY1305_SHA256`, `ECDHE-${key}-CHACHA20-POLY1305`],
    [`TLS_ECDHE_${key}_WITH_CHACHA20_POLY1305`, `ECDHE-${key}-CHACHA20-POLY1305`],
    [`TLS_ECDHE_${key}_WITH_AES_128_CBC_SHA`, `ECDHE-${key}-AES128-SHA`],
    [`TLS_ECDHE_${key}_WITH_AES_256_CBC_SHA`, `ECDHE-${key}-AES256-SHA`],
  ]),
  ['TLS_RSA_WITH_AES_128_GCM_SHA256', 'AES128-GCM-SHA256'],
  ['TLS_RSA_WITH_AES_256_GCM_SHA384', 'AES256-GCM-SHA384'],
  ['TLS_RSA_WITH_AES_128_CBC_SHA', 'AES128-SHA'],
  ['TLS_RSA_WITH_AES_256_CBC_SHA', 'AES256-SHA'],
]);

/** Go knows these insecure suites. A list may name them, but they are never enabled. */
const obsoleteSuite =
  /^TLS_(ECDHE_ECDSA|ECDHE_RSA|RSA)_WITH_(RC4_128_SHA|3DES_EDE_CBC_SHA|AES_128_CBC_SHA256)$/;

/** Throws an error for the operator if the flags are invalid. */
export function tlsPolicyOf({ tlsMinVersion, cipherSuites = '' }: TlsPolicyFlags): TlsPolicy {
  if (tlsMinVersion && tlsMinVersion !== 'TLS1.2' && tlsMinVersion !== 'TLS1.3')
    throw new Error(`Invalid --tls-min-version ${tlsMinVersion}: expected TLS1.2 or TLS1.3`);
  const names = cipherSuites.split(/[\s,]+/).filter(Boolean);
  const usable = names.filter((name) => !obsoleteSuite.test(name));
  const unknown = usable.find((name) => !tls12Suites.has(name) && !tls13Suites.includes(name));
  if (unknown !== undefined)
    throw new Error(
      `Unknown cipher suite ${unknown} in --cipher-suites: expected one of Go’s names, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`,
    );
  if (names.length > 0 && usable.length === 0)
    throw new Error(
      '--cipher-suites lists only insecure suites, which Quorate does not support; add a GCM or ChaCha20 suite',
    );
  const ciphers = usable.flatMap((name) => tls12Suites.get(name) ?? []);
  if (tlsMinVersion === 'TLS1.3' && ciphers.length > 0)
    throw new Error(
      '--cipher-suites applies only to TLS 1.2, so it cannot be used with --tls-min-version TLS1.3',
    );
  const allowsTls12 = tlsMinVersion !== 'TLS1.3' && (names.length === 0 || ciphers.length > 0);
  return { minVersion: allowsTls12 ? 'TLSv1.2' : 'TLSv1.3', ciphers };
}

/** The policy as options of a Node TLS server. */
export function nodeTlsOptions({ minVersion, ciphers }: TlsPolicy) {
  const list = [...tls13Suites, ...ciphers].join(':');
  return { minVersion, ...(ciphers.length > 0 && { ciphers: list }) };
}
