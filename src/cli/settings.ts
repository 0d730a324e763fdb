/** Reads the settings of a service from the environment. An invalid value is an error. */
import { resolve } from 'node:path';
import { everyIn, ruleIn } from '../backup/rule.ts';
import { isS3, S3Files, type S3Variables, s3Variables } from '../backup/s3.ts';
import { settingsFault } from '../node-do/settings.ts';
import { secretIn } from '../serving/secrets.ts';
import type {
  BackupSettings,
  IdentityProvider,
  UpkeepVariables,
} from '../serving/workerd-config.ts';
import type { ServiceSettings } from '../serving/workerd-process.ts';
import { telemetryIn } from './telemetry.ts';

export const variablesHelp = `
Variables:
  PORT                       2379; 0: any free port
  HOST                       127.0.0.1
  DATA_DIR                   .quorate
  MEMBERS                    members of a group that is created: 1, 3 or 5; as many as there are nodes
  PREFERRED_LEADERS          places that should lead, best first: 2,1,3
  CORS_ORIGINS               origins whose pages may use /v1, separated by commas; *: all
  CONSOLE                    the console at /console/: on or off; on
  QUOTA_BYTES                of each tenant's database: 2147483648; 4 GiB at most
  AUTO_COMPACTION_RETENTION  history that is kept, as etcd has it: 1h, or 1000; else only clients compact
  AUTO_COMPACTION_MODE       periodic or revision; periodic
  PACKED_ROWS                tenants write fewer rows, which Cloudflare bills: true or false; false
  API_TOKEN                  the secret that clients send as a bearer token
  OPEN_DEFAULT               serves clients without it, too: true, or false when API_TOKEN is set
  OPEN_TENANTS               any well-formed name under /t/ is a tenant: true
  TENANT_HOST                a domain: {name}.{domain}/ is /t/{name}/; none
  KEEP_DELETED_DAYS          for so long a deleted tenant can be had back: 0 to 365; 7
  CHAOS                      fault injection routes: false
  EVICT_IDLE                 evicts idle objects, as Cloudflare does: true
  SLOW_REQUEST_MS            a request that takes so long, or fails, is told in the log; none
  ALERT_URL                  a webhook that is told which tenants need somebody; none
  ALERT_SECRET               signs what it gets: whsec_ and base64
  BACKUP_EVERY               saves tenants that have changed: 30m, 1h or 1d; never
  BACKUP_TO                  where: a directory, or s3://bucket/prefix with the usual AWS_* variables
  BACKUP_KEEP                deletes older backups but these: 24 hourly, 7 daily, 4 weekly; none
  JWT_KEYS                   keys of your identity provider, whose tokens let people in: a JWKS or its URL; none
  JWT_ISSUER, JWT_AUDIENCE   the iss and aud that its tokens must have
  JWT_CLAIM                  the claim that holds a token's grant, such as custom.quorate; quorate
  OTEL_EXPORTER_OTLP_ENDPOINT  sends spans to this collector: http://127.0.0.1:4318; none
`;

export function settingsFromEnvironment(env: NodeJS.ProcessEnv): ServiceSettings {
  const apiToken = secretIn('API_TOKEN', env.API_TOKEN);
  return {
    host: env.HOST || '127.0.0.1',
    port: integer('PORT', env.PORT, 2379, '0 to 65535', (port) => port >= 0 && port < 65_536),
    dataDirectory: env.DATA_DIR || '.quorate',
    members: integer('MEMBERS', env.MEMBERS, null, '1, 3 or 5', (members) =>
      [1, 3, 5].includes(members),
    ),
    corsOrigins: origins('CORS_ORIGINS', env.CORS_ORIGINS ?? ''),
    console: onOrOff('CONSOLE', env.CONSOLE || 'on'),
    preferredLeaders: places('PREFERRED_LEADERS', env.PREFERRED_LEADERS ?? ''),
    upkeep: upkeep(env),
    openTenants: flag('OPEN_TENANTS', env.OPEN_TENANTS, true),
    tenantHost: domain('TENANT_HOST', env.TENANT_HOST ?? ''),
    keepDeletedDays: integer(
      'KEEP_DELETED_DAYS',
      env.KEEP_DELETED_DAYS,
      7,
      '0 to 365',
      (days) => days >= 0 && days <= 365,
    ),
    openDefault: flag('OPEN_DEFAULT', env.OPEN_DEFAULT, apiToken === undefined),
    chaos: flag('CHAOS', env.CHAOS, false),
    evictIdle: flag('EVICT_IDLE', env.EVICT_IDLE, true),
    slowRequestMs: integer(
      'SLOW_REQUEST_MS',
      env.SLOW_REQUEST_MS,
      null,
      'a number of milliseconds',
      (ms) => ms >= 0,
    ),
    alertUrl: alertUrl(env),
    backups: backupsIn(env),
    identityProvider: identityProvider(env),
    telemetry: telemetryIn(env),
    apiToken,
    log: 'inherit',
  };
}

function integer<Fallback extends number | null>(
  name: string,
  value: string | undefined,
  fallback: Fallback,
  allowed: string,
  accept: (value: number) => boolean,
): number | Fallback {
  if (value === undefined || value === '') return fallback;
  const parsed = Number(value);
  if (!Number.isInteger(parsed) || !accept(parsed))
    throw new Error(`${name}=${value} is not allowed: it is ${allowed}`);
  return parsed;
}

function alertUrl({ ALERT_URL: url, ALERT_SECRET: secret }: NodeJS.ProcessEnv): string | undefined {
  if (!url) return undefined;
  if (!URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol))
    throw new Error(`ALERT_URL=${url} is not allowed: it is a URL of http or https`);
  if (secret && !/^(whsec_)?[\w+/]{16,}={0,2}\s*$/.test(secret))
    throw new Error('ALERT_SECRET is whsec_ and base64: whsec_$(openssl rand -base64 32)');
  return url;
}

export function backupsIn(
  env: Readonly<Record<string, string | undefined>>,
): BackupSettings | null {
  const { BACKUP_EVERY = '', BACKUP_TO = '', BACKUP_KEEP = '' } = env;
  if (BACKUP_EVERY && everyIn(BACKUP_EVERY) === null)
    throw new Error(`BACKUP_EVERY=${BACKUP_EVERY} is not allowed: it is such as 30m, 1h or 1d`);
  if (BACKUP_KEEP && ruleIn(BACKUP_KEEP) === null)
    throw new Error(`BACKUP_KEEP=${BACKUP_KEEP} is not allowed: it is such as 24 hourly, 7 daily`);
  if (!BACKUP_TO) {
    if (!BACKUP_EVERY && !BACKUP_KEEP) return null;
    throw new Error(
      'BACKUP_EVERY and BACKUP_KEEP need BACKUP_TO: a directory, or s3://bucket/prefix',
    );
  }
  const variables = { BACKUP_EVERY, BACKUP_KEEP, BACKUP_TO };
  if (!isS3(BACKUP_TO)) {
    const directory = resolve(BACKUP_TO);
    return { variables: { ...variables, BACKUP_TO: directory }, secrets: [], directory };
  }
  new S3Files(BACKUP_TO, env as S3Variables); // Throws if something is missing.
  const secrets = s3Variables.filter((name) => env[name]);
  return { variables, secrets, directory: null };
}

function identityProvider(env: NodeJS.ProcessEnv): IdentityProvider | null {
  const { JWT_KEYS: keys = '', JWT_ISSUER: issuer = '', JWT_AUDIENCE: audience = '' } = env;
  const { JWT_CLAIM: claim = '' } = env;
  if (!keys && !issuer && !audience && !claim) return null;
  if (!keys || !issuer || !audience)
    throw new Error('JWT_KEYS, JWT_ISSUER and JWT_AUDIENCE go together');
  const isUrl = URL.canParse(keys) && /^https?:$/.test(new URL(keys).protocol);
  if (!isUrl && !isKeySet(keys))
    throw new Error('JWT_KEYS is a URL of http or https, or a JWKS: {"keys":[…]}');
  // A JWKS from a file has several lines, which workerd's configuration cannot hold.
  const oneLine = isUrl ? keys : JSON.stringify(JSON.parse(keys));
  return { keys: oneLine, issuer, audience, ...(claim && { claim }) };
}

function isKeySet(text: string): boolean {
  try {
    return Array.isArray(JSON.parse(text)?.keys);
  } catch {
    return false;
  }
}

function domain(name: string, value: string): string {
  if (value !== '' && !/^[a-z0-9-]+(\.[a-z0-9-]+)*$/i.test(value))
    throw new Error(`${name}=${value} is not allowed: it is a domain, such as kv.example.com`);
  return value;
}

function places(name: string, list: string): string {
  if (!/^([1-9][0-9]{0,2}(,[1-9][0-9]{0,2})*)?$/.test(list))
    throw new Error(`${name}=${list} is not allowed: it is a list of places, 2,1,3`);
  return list;
}

function origins(name: string, list: string): string {
  const isOrigin = (one: string) =>
    one === '*' || (URL.canParse(one) && new URL(one).origin === one);
  const named = list.split(',').map((one) => one.trim());
  const wrong = named.find((one) => one !== '' && !isOrigin(one));
  if (wrong !== undefined)
    throw new Error(`${name}: ${wrong} is no origin, as https://app.example:8443 is, nor *`);
  return list;
}

function upkeep(env: NodeJS.ProcessEnv): UpkeepVariables {
  const { QUOTA_BYTES = '', AUTO_COMPACTION_MODE = '', AUTO_COMPACTION_RETENTION = '' } = env;
  const { PACKED_ROWS = '' } = env;
  const variables = { QUOTA_BYTES, AUTO_COMPACTION_MODE, AUTO_COMPACTION_RETENTION, PACKED_ROWS };
  const fault = settingsFault(variables);
  if (fault) throw new Error(fault);
  return variables;
}

function onOrOff(name: string, value: string): 'on' | 'off' {
  if (value !== 'on' && value !== 'off') throw new Error(`${name}=${value}: on or off`);
  return value;
}

function flag(name: string, value: string | undefined, fallback: boolean): boolean {
  if (value === undefined || value === '') return fallback;
  if (value !== 'true' && value !== 'false') throw new Error(`${name}=${value}: true or false`);
  return value === 'true';
}
