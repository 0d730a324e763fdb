/** Reads the client certificate that a bridge reports (common/auth/client-certificate.ts). admission.ts enforces it. */
import { create } from '@bufbuild/protobuf';
import {
  certificateHeader,
  parseCertificateHeader,
  type Subject,
} from '../../common/auth/client-certificate.ts';
import { IdentitySchema, TokenScope } from '../../common/gen/tenant_pb.js';
import { systemTenant, tenantPattern, tenantRule } from '../../common/protocol/member.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { logThrottle } from '../../common/util/log-throttle.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import {
  type CertificateSelector,
  type Selection,
  selectTenant,
} from '../../control/tenants/certified.ts';
import { anonymous, type Credentials } from '../../group/credentials.ts';
import type { RouterEnv } from '../env.ts';
import { isDeploymentSecret } from './gate.ts';

export interface Certificate {
  /** Null if the certificate has no OU. A string is the reason why its OUs are invalid. */
  readonly selector: CertificateSelector | string | null;
  /** The client's rights in the selected tenant. */
  readonly credentials: Credentials;
}

/** Clients send the same certificate with every request. */
const parsed = perIsolate(() => new RecentMap<string, Certificate & { secret: string }>(10_000));

/**
 * Returns null if the request has no certificate header, or if its sender does not know the
 * deployment's secret.
 */
export function certificateOf(
  request: Request,
  env: RouterEnv,
  header = request.headers.get(certificateHeader),
): Certificate | null {
  if (header === null) return null;
  const cached = parsed().get(header);
  if (cached) return isDeploymentSecret(cached.secret, env) ? cached : null;
  const { secret, ...subject } = parseCertificateHeader(header);
  if (!isDeploymentSecret(secret, env)) return null;
  const certificate = {
    secret,
    selector: selectorOf(subject),
    credentials: credentialsOfSubject(subject),
  };
  parsed().set(header, certificate);
  return certificate;
}

/**
 * Selects the tenant again for a request that was admitted earlier. Returns null if the request has
 * no certificate with an OU. Throws RegistryError.
 */
export async function selectionOf(request: Request, env: RouterEnv): Promise<Selection | null> {
  const selector = certificateOf(request, env)?.selector ?? null;
  return selector === null || typeof selector === 'string' ? selector : selectTenant(env, selector);
}

export const rejection = (reason: string) => `client certificate rejected: ${reason}`;

const throttle = perIsolate(() => logThrottle());

export function logRejection(header: string, reason: string): void {
  if (!throttle()(header + reason)) return;
  const { units, commonName } = parseCertificateHeader(header);
  const subject = [...units.map((unit) => `OU=${unit}`), `CN=${commonName}`].join(', ');
  console.warn(`Refused a client certificate (${subject}): ${reason}`.replace(/\p{Cc}/gu, '?'));
}

/** No name starts with an underscore, and every random ID does. */
function selectorOf({ units }: Subject): Certificate['selector'] {
  if (units.length === 0) return null;
  const ids = units.filter((unit) => unit.startsWith('_') && unit !== systemTenant);
  const [name, ...others] = units.filter((unit) => !ids.includes(unit));
  if (others.length > 0 || ids.length > 1)
    return `it has several OUs (${units.join(', ')}), so its tenant is ambiguous; issue a certificate for one tenant`;
  if (name === undefined || !tenantPattern.test(name))
    return `its OU "${name ?? ids[0]}" is not a tenant name: ${tenantRule}`;
  return { name, originalId: ids[0] ?? null };
}

/** As in etcd, an open connection outlives its certificate. An API server does not reconnect after a renewal. */
const neverMs = BigInt(Date.UTC(9999, 11, 31));
/** X.509 allows 64 characters. The name is part of every log entry. */
const nameLengthMax = 128;

function credentialsOfSubject({ commonName, isUser }: Subject): Credentials {
  if (isUser) return { ...anonymous, user: commonName, isCertified: true };
  const who = `certificate ${commonName.slice(0, nameLengthMax)}`.trimEnd().toWellFormed();
  const identity = create(IdentitySchema, { who, scope: TokenScope.ADMIN, expiresMs: neverMs });
  return {
    ...anonymous,
    apiToken: { id: who, hash: new Uint8Array(), identity },
    isCertified: true,
  };
}
