/**
 * Decides whether a server serves clients that have no token. It goes by flags and variables alone, so the
 * contents of the data directory never open a server.
 */
import { bracketed } from '../../../cli/system/host.ts';
import { type Address, isLoopback } from '../../../cli/system/urls.ts';
import type { WorkerSettings } from '../serving/workerd-config.ts';

export type Access = Pick<WorkerSettings, 'openDefault' | 'openHosts' | 'closesHttpPort'>;

export interface Listeners {
  readonly clients: readonly Address[];
  /** Null if the HTTP-only port is not opened. */
  readonly httpOnly: Address | null;
  readonly advertised: readonly Address[];
  /** How the https listeners use a client's certificate: to admit the client, or to select its tenant. */
  readonly certificates: 'none' | 'admit' | 'selectTenant';
}

export const hasCredentials = (env: NodeJS.ProcessEnv) => Boolean(env.API_TOKEN || env.JWT_KEYS);

const explicitChoice =
  'QUORATE_OPEN_DEFAULT=false if clients log in as etcd users, or QUORATE_OPEN_DEFAULT=true to give everyone full access';

/** The gRPC port adds QUORATE_TOKEN to every request, but a shell may have that variable only for the client commands. */
function refuseSharedToken(env: NodeJS.ProcessEnv, { clients, certificates }: Listeners): void {
  if (!env.QUORATE_TOKEN || env.OPEN_DEFAULT === 'true') return;
  const exposed = clients.find(
    ({ host, isSecure }) => !isLoopback(host) && !(isSecure && certificates !== 'none'),
  );
  if (exposed)
    throw new Error(
      `QUORATE_TOKEN is set, so every gRPC client that can reach ${bracketed(exposed.host)} would get that token's access. Unset QUORATE_TOKEN for the server. To share a token on purpose, pass it to \`quorate bridge --token\`, or require client certificates with --trusted-ca-file`,
    );
}

/** `env` has been validated. Throws if the server would be open by accident, or unusable without a token. */
export function decideAccess(env: NodeJS.ProcessEnv, listeners: Listeners): Access {
  const { clients, httpOnly, advertised, certificates } = listeners;
  refuseSharedToken(env, listeners);
  if (env.OPEN_DEFAULT) return { openDefault: env.OPEN_DEFAULT === 'true' };
  if (hasCredentials(env) || certificates === 'selectTenant') return { openDefault: false };
  const all = httpOnly ? [...clients, httpOnly] : clients;
  if (certificates === 'admit') {
    // TLS admits only the holders of a certificate, so they need no token.
    if (all[0]?.isSecure)
      return { openDefault: true, closesHttpPort: httpOnly !== null && !httpOnly.isSecure };
    throw new Error(
      `--trusted-ca-file does not protect the client URLs, because they are not https. Use https URLs, or set QUORATE_API_TOKEN. Otherwise, set ${explicitChoice}`,
    );
  }
  const exposed = all.find(({ host }) => !isLoopback(host));
  if (exposed)
    throw new Error(
      `Other machines can reach ${bracketed(exposed.host)}, but QUORATE_API_TOKEN is empty or not set. Set it to a secret, such as the output of \`openssl rand -hex 32\`. Otherwise, set ${explicitChoice}`,
    );
  return { openDefault: true, openHosts: advertised.map(({ host }) => bracketed(host)) };
}
