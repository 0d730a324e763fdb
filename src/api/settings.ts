/**
 * Declares every setting: its type in the Worker's `env`, its syntax, its line in
 * `quorate serve --help`, and how `serve` passes it to workerd. See also docs/reference/configuration.md.
 *
 * The package ships this file's declarations, so they must not refer to another file.
 */
import { maxRequestBytes } from './limits.ts';
import { budgetBytesMin, selfHostedBudgetBytes } from './memory/budget.ts';
import { parseReplaceAfter } from './replace-after.ts';

/** Validates a non-empty value and returns its canonical form. Throws an error that starts with `name`. */
type Parser = (name: string, value: string) => string;

export interface Setting {
  /**
   * How `serve` passes the setting to the Worker:
   * - `text`: as a text binding, if it has a value.
   * - `custom`: through code of its own in serving/workerd-config.ts, because it is a secret or
   *   depends on other settings.
   * - `cloudflare`: not at all, because it applies only on Cloudflare.
   * - `none`: not at all, because only `serve` itself reads it.
   */
  readonly binding: 'text' | 'custom' | 'cloudflare' | 'none';
  /** If omitted, `--help` does not list the setting. */
  readonly help?: string;
  /** Settings that are validated together have no parser here (cli/settings.ts). */
  readonly parse?: Parser;
  /** The value that `serve` uses if the variable is unset or empty. */
  readonly fallback?: string;
}

function setting<Binding extends Setting['binding']>(
  binding: Binding,
  help: string,
  rest: Pick<Setting, 'parse' | 'fallback'> = {},
): Setting & { readonly binding: Binding } {
  return { binding, help, ...rest };
}

function expecting(expected: string, isValid: (value: string) => boolean): Parser {
  return (name, value) => {
    if (!isValid(value)) throw new Error(`${name}=${value} is invalid: expected ${expected}`);
    return value;
  };
}

const oneOf = (...values: string[]) => expecting(values.join(' or '), (v) => values.includes(v));
const boolean = oneOf('true', 'false');

function integer(expected: string, isInRange: (value: number) => boolean): Parser {
  const check = expecting(expected, (v) => Number.isInteger(Number(v)) && isInRange(Number(v)));
  return (name, value) => String(Number(check(name, value)));
}

function origins(name: string, list: string): string {
  for (const entry of list.split(',').map((part) => part.trim()))
    if (entry !== '' && entry !== '*' && !(URL.canParse(entry) && new URL(entry).origin === entry))
      throw new Error(
        `${name} has the invalid entry ${entry}: expected * or an origin such as https://app.example:8443`,
      );
  return list;
}

const general = {
  PORT: setting('none', 'port to listen on; 0 picks a free port (default: 2379)', {
    parse: integer('0 to 65535', (port) => port >= 0 && port < 65_536),
    fallback: '2379',
  }),
  HOST: setting('none', 'address to listen on (default: 127.0.0.1)'),
  DATA_DIR: setting('none', 'directory to store data in (default: .quorate)'),
  MEMBERS: setting(
    'custom',
    'members per new tenant: 1, 3 or 5 (default: 1 on a standalone server,\n3 with three or four nodes, 5 with five or more)',
    { parse: integer('1, 3 or 5', (members) => [1, 3, 5].includes(members)) },
  ),
  PREFERRED_LEADERS: setting(
    'text',
    'member IDs to prefer as the leader, in order, such as 2,1,3',
    {
      parse: expecting('a list of member IDs such as 2,1,3', (list) =>
        /^[1-9][0-9]{0,2}(,[1-9][0-9]{0,2})*$/.test(list),
      ),
    },
  ),
  REPLACE_AFTER: setting(
    'text',
    'how long a member may be unavailable before it is replaced, or off (default: 1h)',
    {
      parse: expecting(
        'a duration such as 30m or 1h, or off',
        (v) => parseReplaceAfter(v) !== 'invalid',
      ),
    },
  ),
  CONSOLE: setting('text', 'serve the web console at /console/: on or off (default: on)', {
    parse: oneOf('on', 'off'),
    fallback: 'on',
  }),
  EVICT_IDLE: setting(
    'none',
    'unload idle tenants from memory, as Cloudflare does (default: true)',
    { parse: boolean },
  ),
  MEMORY_BUDGET_BYTES: setting(
    'text',
    `memory for the caches, requests and watches of all tenants (default: ${selfHostedBudgetBytes})`,
    {
      parse: integer(
        `a number of bytes, at least ${budgetBytesMin} (32 MiB)`,
        (bytes) => bytes >= budgetBytesMin,
      ),
      fallback: String(selfHostedBudgetBytes),
    },
  ),
  CHAOS: setting('custom', 'enable fault injection routes, for tests only (default: false)', {
    parse: boolean,
  }),
  /** The region in which each slot's Durable Object is created: "1=weur,2=enam". */
  LOCATION_HINTS: { binding: 'cloudflare' },
  /** The regions in which the registry has read replicas: "wnam,apac,oc". */
  REGISTRY_REPLICAS: { binding: 'cloudflare' },
} satisfies Record<string, Setting>;

const access = {
  API_TOKEN: setting('custom', 'secret that clients must send as a bearer token'),
  OPEN_DEFAULT: setting(
    'custom',
    'allow access to all tenants without a token (default: true unless API_TOKEN is set)',
    { parse: boolean },
  ),
  CORS_ORIGINS: setting(
    'text',
    'comma-separated origins that may call /v1 from a browser, or * for all',
    { parse: origins },
  ),
  /** JWTs are accepted only if JWT_KEYS, JWT_ISSUER and JWT_AUDIENCE are all set. */
  JWT_KEYS: setting(
    'text',
    'your identity provider’s public keys (a JWKS or its URL), to accept its JWTs',
  ),
  JWT_ISSUER: setting('text', 'the iss claim that those tokens must have'),
  JWT_AUDIENCE: setting('text', 'the aud claim that those tokens must have'),
  JWT_CLAIM: setting(
    'text',
    'claim that holds the permissions, such as custom.quorate (default: quorate)',
  ),
};

const tenants = {
  OPEN_TENANTS: setting('text', 'create a tenant when /t/{name}/ is first used (default: true)', {
    parse: boolean,
    fallback: 'true',
  }),
  TENANT_HOST: setting(
    'text',
    'domain under which each tenant gets a subdomain, such as kv.example.com',
    {
      parse: expecting('a domain such as kv.example.com', (v) =>
        /^[a-z0-9-]+(\.[a-z0-9-]+)*$/i.test(v),
      ),
    },
  ),
  KEEP_DELETED_DAYS: setting(
    'text',
    'days for which a deleted tenant can be undeleted, 0 to 365 (default: 7)',
    {
      parse: integer('0 to 365', (days) => days >= 0 && days <= 365),
      fallback: '7',
    },
  ),
  QUOTA_BYTES: setting(
    'text',
    'size limit of each tenant’s database, up to 4 GiB (default: 2147483648)',
  ),
  MAX_REQUEST_BYTES: setting(
    'text',
    `size limit of a write request (default and maximum: ${maxRequestBytes})`,
    {
      parse: integer(
        `1 to ${maxRequestBytes} (1.5 MiB). That is the platform’s limit, because a write and its metadata must fit into one 2 MB row of a Durable Object`,
        (bytes) => bytes > 0 && bytes <= maxRequestBytes,
      ),
    },
  ),
  AUTO_COMPACTION_MODE: setting('text', 'periodic or revision, as in etcd (default: periodic)'),
  AUTO_COMPACTION_RETENTION: setting(
    'text',
    'history to keep, such as 1h, or 1000 in revision mode\n(default: as much as fits the quota for new tenants, all for others)',
  ),
  /** Accepted for deployments of version 0.1.0. It has no effect. */
  PACKED_ROWS: { binding: 'text' },
} satisfies Record<string, Setting>;

const backups = {
  BACKUP_EVERY: setting(
    'custom',
    'how often to back up tenants that have changed, such as 30m, 1h or 1d',
  ),
  /** If unset, backups go to the R2 binding BACKUPS. */
  BACKUP_TO: setting('custom', 'a directory, or s3://bucket/prefix with the usual AWS_* variables'),
  BACKUP_SECRET: setting(
    'custom',
    'secret that encrypts API tokens in backups; if unset, backups omit them',
  ),
  BACKUP_KEEP: setting(
    'custom',
    'backups to keep, such as "24 hourly, 7 daily, 4 weekly" (default: all)',
  ),
  AWS_CA_BUNDLE: setting('none', 'PEM file with the private CA of the S3 endpoint'),
};

const monitoring = {
  ALERT_URL: setting('text', 'webhook to notify when a tenant needs attention'),
  ALERT_SECRET: setting('custom', 'key for signing webhook requests: whsec_ followed by base64'),
  ALERT_FORMAT: setting(
    'custom',
    'set to "text" to send only the message, for Mattermost and Google Chat',
  ),
  SLOW_REQUEST_MS: setting(
    'text',
    'log requests that fail or take at least this many milliseconds',
    {
      parse: integer('a number of milliseconds', (ms) => ms >= 0),
    },
  ),
  OTEL_EXPORTER_OTLP_ENDPOINT: setting(
    'custom',
    'OpenTelemetry collector to send traces to, such as http://127.0.0.1:4318',
  ),
  /** `cloudflare`, or `otlp` with the other OTEL_ variables (docs/operate/tracing.md). */
  OTEL_TRACES_EXPORTER: { binding: 'custom' },
  /** `name=value,name=value`, with percent-encoded values. */
  OTEL_EXPORTER_OTLP_HEADERS: { binding: 'custom' },
  OTEL_SERVICE_NAME: { binding: 'custom' },
  /** One of OpenTelemetry's sampler names. The default is parentbased_always_on. */
  OTEL_TRACES_SAMPLER: { binding: 'custom' },
  OTEL_TRACES_SAMPLER_ARG: { binding: 'custom' },
} satisfies Record<string, Setting>;

/** The settings, by their heading in `--help`. */
export const settingSections: Record<string, Record<string, Setting>> = {
  'Environment variables': general,
  Access: access,
  'Tenants and storage': tenants,
  Backups: backups,
  Monitoring: monitoring,
};

export const allSettings = Object.values(settingSections).flatMap((rows) => Object.entries(rows));

type Table = typeof general & typeof access & typeof tenants & typeof backups & typeof monitoring;

/** The variables in the Worker's `env`. */
export type Variables = {
  readonly [Name in keyof Table as Table[Name]['binding'] extends 'none' ? never : Name]?: string;
};
