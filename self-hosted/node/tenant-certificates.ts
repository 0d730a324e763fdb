/** Under `serve --client-cert-tenant`, checks the ports where workerd terminates TLS and so hides the certificate. */
import type { Certificates } from '../../cli/system/certificates.ts';
import { type Address, isLoopback } from '../../cli/system/urls.ts';
import type { ServiceSettings } from './serving/workerd-process.ts';

interface OtherPorts {
  readonly httpOnly: Address | null;
  readonly peers: Pick<Certificates, 'authorities'> | null;
}

/** Returns warnings. Throws if a tenant's client could reach other tenants. */
export function checkOtherPorts(
  { openDefault, apiToken }: Pick<ServiceSettings, 'openDefault' | 'apiToken'>,
  clients: Pick<Certificates, 'authorities'> | null,
  { httpOnly, peers }: OtherPorts,
): string[] {
  if (openDefault && httpOnly !== null && (httpOnly.isSecure || !isLoopback(httpOnly.host)))
    throw new Error(
      '--client-cert-tenant does not apply to --listen-client-http-urls, where every client would have access to all tenants; set QUORATE_API_TOKEN and unset QUORATE_OPEN_DEFAULT, or use an http URL on 127.0.0.1',
    );
  const warnings: string[] = [];
  if (apiToken === undefined && !(openDefault && httpOnly))
    warnings.push(
      'Warning: nobody can manage tenants on this node, because QUORATE_API_TOKEN is not set',
    );
  if (peers?.authorities.some((authority) => clients?.authorities.includes(authority)))
    warnings.push(
      'Warning: --peer-trusted-ca-file and --trusted-ca-file share a CA, so a tenant’s certificate is accepted on the peer port. Use a separate CA for peers.',
    );
  return warnings;
}
