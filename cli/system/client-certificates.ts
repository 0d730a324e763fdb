/** How the TLS servers in this process verify the certificates of their clients. */
import type { Server, TLSSocket } from 'node:tls';
import { logThrottle } from '../../src/common/util/log-throttle.ts';
import { subjectOf } from './certificates.ts';

/** Returns why the client's certificate is refused, or null if it is valid. */
export function certificateRefusal(socket: TLSSocket): string | null {
  // Without a certificate, Node's error says that the issuer is missing.
  if (socket.getPeerX509Certificate() === undefined) return 'no certificate was presented';
  return socket.authorized ? null : String(socket.authorizationError);
}

export function withSubject(socket: TLSSocket, reason: string): string {
  const certificate = socket.getPeerX509Certificate();
  return certificate ? `${reason} (${subjectOf(certificate)})` : reason;
}

const mayLog = logThrottle();

/** `flag` names the port. */
export function logRefusal(flag: string, socket: TLSSocket, reason: string): void {
  const why = withSubject(socket, reason);
  if (mayLog(flag + why))
    console.error(`${flag}: refused a client at ${socket.remoteAddress}: ${why}`);
}

/**
 * An authority in the file may be an intermediate one without its root, as in etcd. Node has the
 * option `allowPartialTrustChain` for that, but its servers ignore it.
 */
export function trustIntermediates(server: Server): void {
  const { _sharedCreds: credentials } = server as unknown as {
    readonly _sharedCreds?: { readonly context?: { setAllowPartialTrustChain?(): void } };
  };
  credentials?.context?.setAllowPartialTrustChain?.();
}
