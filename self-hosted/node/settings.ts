/** Reads the settings of a service from the environment. An invalid value is an error. */

import { backupSettings } from '../../cli/system/backup-settings.ts';
import { extraAuthorities } from '../../cli/system/certificates.ts';
import { givenName } from '../../cli/system/environment.ts';
import { secretIn } from '../../cli/system/secrets.ts';
import { selfHostedBudgetBytes } from '../../src/common/memory/budget.ts';
import { maxRequestBytes } from '../../src/common/protocol/limits.ts';
import { ownBindingsName, readSettings } from '../../src/common/settings/config.ts';
import { settings } from '../../src/common/settings/settings.ts';
import { withFlag } from './etcd-flags.ts';
import { plainVariables } from './serving/workerd-config.ts';
import type { ServiceSettings } from './serving/workerd-process.ts';
import { telemetryIn } from './telemetry.ts';

export const variablesHelp = `
Environment variables:
  PORT                                 port to listen on; 0 picks a free port (default: 2379)
  HOST                                 address to listen on (default: 127.0.0.1)
  DATA_DIR                             directory to store data in (default: .quorate)
  QUORATE_MEMBERS                      members per new tenant: 1, 3 or 5 (default: 1 on a standalone server,
                                       3 with three or four nodes, 5 with five or more)
  QUORATE_PREFERRED_LEADERS            member IDs to prefer as the leader, in order, such as 2,1,3
  QUORATE_REPLACE_AFTER                how long a member may be unavailable before it is replaced, or off (default: 1h)
  QUORATE_CONSOLE                      serve the web console at /console/: on or off (default: on)
  QUORATE_EVICT_IDLE                   unload idle tenants from memory, as Cloudflare does (default: true)
  QUORATE_MEMORY_BUDGET_BYTES          memory for the caches, requests and watches of all tenants (default: ${selfHostedBudgetBytes})
  QUORATE_CHAOS                        enable fault injection routes, for tests only (default: false)

Access:
  QUORATE_API_TOKEN                    secret that clients must send as a bearer token
  QUORATE_OPEN_DEFAULT                 allow access to all tenants without a token (default: true only on loopback addresses,
                                       and only without QUORATE_API_TOKEN, QUORATE_JWT_KEYS and client certificates)
  QUORATE_CORS_ORIGINS                 comma-separated origins whose pages may call this server, or * for all
  QUORATE_JWT_KEYS                     your identity provider’s public keys (a JWKS or its URL), to accept its JWTs
  QUORATE_JWT_ISSUER                   the iss claim that those tokens must have
  QUORATE_JWT_AUDIENCE                 the aud claim that those tokens must have
  QUORATE_JWT_CLAIM                    claim that holds the permissions, such as custom.quorate (default: quorate)

Tenants and storage:
  QUORATE_OPEN_TENANTS                 create a tenant when /t/{name}/ is first used (default: true)
  QUORATE_TENANT_HOST                  domain under which each tenant gets a subdomain, such as kv.example.com
  QUORATE_KEEP_DELETED_DAYS            days for which a deleted tenant can be undeleted, 0 to 365 (default: 7)
  QUORATE_KEEP_USAGE_DAYS              days of usage history that are kept, 2 to 400 (default: 400)
  QUORATE_QUOTA_BYTES                  size limit of each tenant’s database, up to 4 GiB (default: 2147483648)
  QUORATE_TABLE_BUILD_ROWS             rows that a tenant may write each day to build tables for queries (default: 2000000)
  QUORATE_MAX_REQUEST_BYTES            size limit of a write request (default and maximum: ${maxRequestBytes})
  QUORATE_READ_LEASE_RENEWAL           how long local reads stay fast after a member’s last read, such as 60s (at most 1h)
  QUORATE_AUTO_COMPACTION_MODE         periodic or revision, as in etcd (default: periodic)
  QUORATE_AUTO_COMPACTION_RETENTION    history to keep, such as 1h, or 1000 in revision mode
                                       (default: as much as fits the quota for new tenants, all for others)

Backups:
  QUORATE_BACKUP_EVERY                 how often to back up tenants that have changed, such as 30m, 1h or 1d
  QUORATE_BACKUP_TO                    a directory, or s3://bucket/prefix
  QUORATE_BACKUP_SECRET                secret that encrypts only the API tokens in backups (default: the first backup key)
  QUORATE_BACKUP_KEYS                  keys from openssl rand -base64 32; the first encrypts backups and their tokens, and all decrypt
  QUORATE_BACKUP_KEEP                  backups to keep, such as "24 hourly, 7 daily, 4 weekly" (default: all)

Backups in S3:
  QUORATE_AWS_ACCESS_KEY_ID            ID of a key that may list, read and write, and for retention and erasure, delete
  QUORATE_AWS_SECRET_ACCESS_KEY        secret of that key
  QUORATE_AWS_SESSION_TOKEN            token of temporary credentials
  QUORATE_AWS_REGION                   region of the bucket, or auto for R2 (default: us-east-1)
  QUORATE_AWS_ENDPOINT_URL             URL of a service other than AWS, without the bucket’s name
  QUORATE_AWS_CA_BUNDLE                PEM file with the private CA of the S3 endpoint; not available on Cloudflare

Monitoring:
  QUORATE_ALERT_URL                    webhook to notify when a tenant needs attention
  QUORATE_ALERT_SECRET                 key for signing webhook requests: whsec_ followed by base64
  QUORATE_ALERT_FORMAT                 set to "text" to send only the message, for Mattermost and Google Chat
  QUORATE_SLOW_REQUEST_MS              log requests that fail or take at least this many milliseconds
  QUORATE_OTEL_EXPORTER_OTLP_ENDPOINT  OpenTelemetry collector to send traces to, such as http://127.0.0.1:4318
`;

const cloudflareNames = /^(LOCATION_HINTS|REGISTRY_REPLICAS)$/;
const integerNames = /^(MEMBERS|MEMORY_BUDGET_BYTES|MAX_REQUEST_BYTES|.*_DAYS|.*_MS)$/;

/** The variables for the Worker. Unlike the Worker, `serve` takes any spelling of an integer, such as 1e3. */
export function workerVariables(env: NodeJS.ProcessEnv): Record<string, string> {
  const variables: Record<string, string> = {};
  for (const { name } of Object.values(settings)) {
    const value = /^BACKUP_/.test(name) ? env[name]?.trim() : env[name];
    if (!value || cloudflareNames.test(name)) continue;
    const isInteger = integerNames.test(name) && Number.isInteger(Number(value));
    variables[name] = isInteger ? String(Number(value)) : value;
  }
  return variables;
}

/** `env` has the short names. */
export function settingsFromEnvironment(
  env: NodeJS.ProcessEnv,
): Omit<ServiceSettings, 'openDefault'> {
  const apiToken = secretIn(givenName(env, 'API_TOKEN'), env.API_TOKEN);
  const shown = (name: string) => withFlag(givenName(env, name));
  const invalid = (name: string, expected: string) =>
    new Error(`${shown(name)}=${env[name]} is invalid: expected ${expected}`);
  const port = Number(env.PORT || 2379);
  if (!Number.isInteger(port) || port < 0 || port > 65_535) throw invalid('PORT', '0 to 65535');
  if (!/^(true|false)?$/.test(env.EVICT_IDLE ?? '')) throw invalid('EVICT_IDLE', 'true or false');
  const telemetry = telemetryIn(env);
  const variables = workerVariables({ ...env, OTEL_TRACES_EXPORTER: telemetry ? 'otlp' : '' });
  const { values, problems } = readSettings({ ...variables, [ownBindingsName]: 'true' });
  const [problem] = problems;
  if (problem) throw new Error(problem.message.replace(/^\w+/, shown));
  // A JWKS from a file has several lines, which workerd's configuration cannot hold.
  if (values.jwtKeys && !URL.canParse(values.jwtKeys))
    variables.JWT_KEYS = JSON.stringify(JSON.parse(values.jwtKeys));
  return {
    host: env.HOST || '127.0.0.1',
    port,
    dataDirectory: env.DATA_DIR || '.quorate',
    members: values.members ?? null,
    chaos: values.chaos,
    evictIdle: env.EVICT_IDLE !== 'false',
    backups: backupSettings(env),
    variables: plainVariables(variables),
    telemetry,
    authorities: extraAuthorities(env),
    apiToken,
    log: 'inherit',
  };
}
