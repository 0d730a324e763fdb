/**
 * How a bridge with --client-cert-tenant reports a client's verified certificate to the router. The bridge only
 * reports the subject. The router decides what it gives access to (router/auth/certificates.ts).
 */

/** Its value is a query string with the subject and the deployment's secret, which no client of the bridge knows. */
export const certificateHeader = 'quorate-certificate';

/** workerd adds this header on a port without TLS, if the server is open only to clients with a certificate. */
export const noCertificateHeader = 'quorate-no-certificate';

export interface Subject {
  /** The organizational units (OU). */
  readonly units: readonly string[];
  readonly commonName: string;
  /** With --client-cert-auth, the common name is a user of the tenant. */
  readonly isUser: boolean;
}

/** The result has only printable ASCII characters and no spaces. */
export function encodeSubject({ units, commonName, isUser }: Subject): string {
  const fields = new URLSearchParams({ [isUser ? 'user' : 'cn']: commonName });
  for (const unit of units) fields.append('ou', unit);
  return fields.toString();
}

/**
 * Without --client-cert-tenant, a bridge reports only the common name. A name that a header cannot carry as it is
 * has a separate header, so that an older service never mistakes its encoding for another user's name.
 */
export function userHeaders(name: string): Record<string, string> {
  return /^[\x21-\x7e]+$/.test(name)
    ? { 'quorate-user': name }
    : { 'quorate-encoded-user': String(new URLSearchParams({ name })) };
}

export function userIn(headers: Pick<Headers, 'get'>): string | null {
  const encoded = headers.get('quorate-encoded-user');
  return encoded === null ? headers.get('quorate-user') : new URLSearchParams(encoded).get('name');
}

export const hasUnits = (encodedSubject: string) => encodedSubject.includes('&ou=');

export function certificateHeaderValue(encodedSubject: string, secret: string): string {
  return `secret=${encodeURIComponent(secret)}&${encodedSubject}`;
}

export function parseCertificateHeader(value: string): Subject & { readonly secret: string } {
  const fields = new URLSearchParams(value);
  return {
    secret: fields.get('secret') ?? '',
    units: [...new Set(fields.getAll('ou'))],
    commonName: fields.get('user') ?? fields.get('cn') ?? '',
    isUser: fields.has('user'),
  };
}
