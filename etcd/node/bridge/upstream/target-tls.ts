/** The CA and the client certificate for connections to the targets. Renewed files are reloaded. */
import { createSecureContext, type SecureContext } from 'node:tls';
import { BadFile, certificatesIn, keyIn, readPem } from '../../../../cli/system/certificates.ts';
import { renewable } from '../../../../cli/system/renewal.ts';

/** Paths of PEM files. `cert` and `key` are given together. */
export interface TargetTlsFiles {
  readonly ca?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** Returns a function that provides the context for each new connection. Throws BadFile. */
export function targetTls(files: TargetTlsFiles): () => SecureContext {
  return renewable([files.ca, files.cert, files.key], () => readContext(files));
}

function readContext(files: TargetTlsFiles): SecureContext {
  const read = (flag: string, path: string | undefined) =>
    path === undefined ? undefined : ([flag, path, readPem(flag, path)] as const);
  const ca = read('--target-cacert', files.ca);
  const cert = read('--target-cert', files.cert);
  const key = read('--target-key', files.key);
  const chain = cert && certificatesIn(...cert);
  if (key && !chain?.[0]?.checkPrivateKey(keyIn(...key)))
    throw new BadFile(`--target-key ${files.key} does not match --target-cert ${files.cert}`);
  return createSecureContext({
    ca: ca && certificatesIn(...ca).join(''),
    cert: chain?.join(''),
    key: key?.[2],
    // As in etcdctl, the CA may be an intermediate one without its root.
    allowPartialTrustChain: true,
  });
}
