/** Identifies a client by its verified certificate, which is read once, after the handshake. */
import type { DetailedPeerCertificate, PeerCertificate, TLSSocket } from 'node:tls';
import { encodeSubject } from '../../../../src/common/auth/client-certificate.ts';

export interface CertificateUse {
  /** Whether the common name identifies a user. */
  readonly clientCertAuth: boolean;
  /** Whether the OU selects a tenant. */
  readonly clientCertTenant?: boolean;
}

type Identified = Partial<PeerCertificate> & { readonly certifiedUser?: string };

/**
 * grpc-js calls have no access to their socket, so the result replaces the socket's certificate.
 */
export function identifyClient(socket: TLSSocket, use: CertificateUse): void {
  // With --trusted-ca alone a certificate admits a client but names no user, as in etcd.
  const isUsed = use.clientCertAuth || use.clientCertTenant;
  const { raw, subject } = (isUsed ? socket.getPeerCertificate() : {}) as Partial<PeerCertificate>;
  const identified: Identified = raw && subject ? { raw, certifiedUser: nameOf(subject, use) } : {};
  socket.getPeerCertificate = () => identified as DetailedPeerCertificate;
}

/** See `CallContext.certifiedUser`. */
export function certifiedUserOf(certificate: Identified | undefined): string {
  return certificate?.certifiedUser ?? '';
}

function nameOf({ CN, OU }: PeerCertificate['subject'], use: CertificateUse): string {
  // Of several common names, etcd uses the last.
  const commonName = [CN ?? []].flat().at(-1) ?? '';
  if (use.clientCertTenant)
    return encodeSubject({ units: [OU ?? []].flat(), commonName, isUser: use.clientCertAuth });
  return commonName;
}
