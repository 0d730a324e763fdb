// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/**
 * The description and the example of each operation, which supplement the route tables. Each
 * example is one request with its response, as a new tenant would return it if the requests were
 * sent in this order.
 *
 * It is long because it is a single table with one row for each operation.
 */
import type { ProblemCode } from '../routing/problems.ts';
import type { Route } from '../routing/route.ts';

export interface OperationDoc {
  /** The first sentence is the operation's summary. */
  readonly text: string;
  /** Error codes in addition to those that problems.ts derives from the route. */
  readonly problems?: readonly ProblemCode[];
  /** The equivalent call of the client library. `db` is the client. */
  readonly client?: string;
  /** The example's path and query. It defaults to the route's path. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** A JSON value, or the literal body. An upload without a body sends a file. */
  readonly body?: string | object;
  /** The example's status. It defaults to 200. */
  readonly status: number;
  /** A JSON value, or the literal body. Omitted if the response is empty or a file. */
  readonly response?: string | object;
}

const scratch = 'quorate-drill-5f0c1a2b3c4d5e6f708';
const written = {
  key: 'greeting',
  value: 'hello',
  encoding: 'utf8',
  mod_revision: 2,
  create_revision: 2,
  version: 1,
  lease: null,
};
const put = { type: 'put', ...written };
const touched = {
  created: false,
  lease: '1179845920000041327',
  expires_at: '2026-12-28T12:00:00.000Z',
  ttl: 1800,
};
const lease = { id: '7', ttl: 30, granted_ttl: 30, keys: [] };
const disk = { database_bytes: 77_824, log_entries: 15 };
const held = { token: 6, lease: '1092378597165430008', expires_in: 60 };
const holderHeaders = { headers: { 'if-match': '"6"' } };
const group = 'a2eb8fc1a1b84cfc';
const restoredDeployment = {
  deployment: '6b28f3d07e9d41aa',
  backup_at: '2026-12-22T01:00:00.000Z',
  tokens: 'restored',
  counts: { total: 1, waiting: 0, restored: 0, skipped: 1, failed: 0 },
  items: [
    {
      name: 'acme',
      id: 'acme',
      result: 'skipped',
      detail: 'it has been written to in this deployment',
    },
  ],
  warnings: [],
  next_cursor: null,
};
const backup = 'acme/2026-12-22T010000Z.g5f0c1a2b3c4d5e6f.r181.snapshot';
const created_at = '2026-12-22T18:25:54.317Z';
const expires_at = '2027-01-21T18:25:54.000Z';

const token = {
  id: 'ca406639615470f8',
  name: 'shop',
  scope: 'write',
  prefixes: ['orders/'],
  created_at,
  expires_at,
};
const operatorToken = {
  id: 'edeef9320d40aed2',
  name: 'billing',
  scope: 'tenants:read',
  created_at,
  expires_at,
};
const acme = {
  name: 'acme',
  id: 'acme',
  revision: 1,
  state: 'active',
  size: 3,
  regions: [],
  jurisdiction: null,
  labels: { plan: 'gold' },
  quota_bytes: null,
  requests_per_second: null,
  default_history: 'fit',
  created_at,
};
const members = [1, 2, 3];
const listed = {
  ...acme,
  members,
  usage: { bytes: 73_598, revision: 1, reported_at: '2026-12-22T18:25:54.721Z' },
};
const changed = {
  ...acme,
  revision: 2,
  labels: { plan: 'silver' },
  updated_at: '2026-12-22T18:25:55.101Z',
};
const revoked = {
  number: 3,
  time: '2026-12-22T18:25:54.037Z',
  who: 'operator',
  client: '203.0.113.7',
  action: 'token-revoke',
  detail: {},
};

const holding = { ...held, token: 8 };
const leaderHeaders = { headers: { 'if-match': '"8"' } };

/** Keyed by the method and path from the route tables. */
const all: Readonly<Record<string, Partial<OperationDoc> & Pick<OperationDoc, 'text'>>> = {
  'PUT /v1/kv/{+key}': {
    text: 'Write a key. The request body is the value.',
    problems: ['space-quota', 'bad-key-encoding', 'lease-not-found', 'value-too-large'],
    client: `await db.put('greeting', 'hello');`,
    path: '/v1/kv/greeting',
    body: 'hello',
    status: 201,
    response: { revision: 2, created: true },
  },
  'GET /v1/kv/{+key}': {
    text: 'Read a key',
    problems: ['key-not-found', 'bad-key-encoding'],
    client: `const item = await db.get('greeting');
console.log(item?.text());`,
    path: '/v1/kv/greeting',
    response: 'hello',
  },
  'GET /v1/kv': {
    text: 'List keys. With `key64`, returns the value of that single key instead.',
    problems: ['key-not-found', 'range-required', 'reply-too-large'],
    client: `const { items } = await db.list({ prefix: 'greet' });
for (const { key, revision } of items) console.log(key, revision);`,
    path: '/v1/kv?prefix=greet',
    response: {
      items: [{ ...written, size: 5 }],
      next_cursor: null,
      more: false,
      count: 1,
      revision: 2,
    },
  },
  'GET /v1/changes': {
    text: 'List past changes. Each change has a revision, a timestamp and an author.',
    problems: ['future-revision', 'time-unknown'],
    client: `for await (const change of db.changes({ prefix: 'greet', from: '2h' }))
  console.log(change.time, change.who, change.events);`,
    path: '/v1/changes?prefix=greet&from=2h',
    response: {
      changes: [{ revision: 2, time: created_at, who: 'user:ann', events: [put] }],
      next_cursor: null,
      compact_revision: null,
      revision: 2,
    },
  },
  'GET /v1/watch': {
    text: 'Watch keys. Streams each change exactly once and in order, as server-sent events, as JSON lines or over a WebSocket.',
    problems: ['range-required', 'compacted'],
    client: `for await (const change of db.watch({ prefix: 'greet', from: 2 }))
  console.log(change.revision, change.events);`,
    path: '/v1/watch?prefix=greet&from=2',
    headers: { accept: 'text/event-stream' },
    response: eventOf('change', { revision: 2, events: [put] }),
  },
  'POST /v1/txn': {
    text: 'Run a transaction. Evaluates the conditions, then runs the reads and writes atomically.',
    problems: [
      'bad-key-encoding',
      'range-required',
      'future-revision',
      'compacted',
      'key-not-found',
      'lease-not-found',
      'value-too-large',
      'reply-too-large',
      'space-quota',
      'not-an-integer',
      'counter-overflow',
    ] as const,
    client: `await db.txn({
  compare: [{ key: 'greeting', target: 'value', value: 'hello' }],
  then: [{ type: 'put', key: 'greeting', value: 'hi' }],
});`,
    body: {
      compare: [{ key: 'greeting', target: 'value', value: 'hello' }],
      then: [{ type: 'put', key: 'greeting', value: 'hi' }],
      else: [{ type: 'get', key: 'greeting' }],
    },
    response: { succeeded: true, revision: 3, results: [{ type: 'put', revision: 3 }] },
  },
  'DELETE /v1/kv/{+key}': {
    text: 'Delete a key',
    problems: ['bad-key-encoding'],
    client: `await db.delete('greeting');`,
    path: '/v1/kv/greeting',
    response: { deleted: 1, revision: 4 },
  },
  'POST /v1/revert': {
    text: 'Revert keys to an earlier state. All keys change in a single revision, which you can also revert.',
    problems: [
      'bad-key-encoding',
      'range-required',
      'future-revision',
      'compacted',
      'time-unknown',
      'precondition-failed',
      'space-quota',
    ] as const,
    client: `await db.revert({ prefix: 'greet', at: 2 });`,
    body: { at: 3, prefix: 'greet', dry_run: true },
    response: {
      restored: 1,
      deleted: 0,
      leased: 0,
      reverted_to: 3,
      revision: 4,
      dry_run: true,
      keys: [{ type: 'put', key: 'greeting' }],
    },
  },
  'PUT /v1/kv': {
    text: 'Write a binary key. Use `key64` for a key that cannot appear in a URL path. The request body is the value.',
    problems: ['space-quota', 'range-required', 'lease-not-found', 'value-too-large'],
    path: '/v1/kv?key64=Li4',
    body: 'the value of the key ..',
    status: 201,
    response: { revision: 5, created: true },
  },
  'DELETE /v1/kv': {
    text: 'Delete a range of keys. With `key64`, deletes only that key.',
    problems: ['range-required', 'reply-too-large'],
    client: `await db.delete({ prefix: 'old/' });`,
    path: '/v1/kv?prefix=old/&dry_run=true',
    response: { deleted: 0, revision: 5, dry_run: true },
  },
  'POST /v1/leases': {
    text: 'Grant a lease',
    problems: ['space-quota', 'lease-exists'],
    client: `const lease = await db.leases.grant('30s');
await db.put('session', 'me', { lease });`,
    body: { ttl: '30s', id: '7' },
    status: 201,
    response: { id: '7', ttl: 30 },
  },
  'GET /v1/leases': {
    text: 'List leases',
    client: `const leases = await db.leases.list({ keys: true });`,
    path: '/v1/leases?keys=true',
    response: { leases: [lease], next_cursor: null, revision: 5 },
  },
  'GET /v1/leases/{id}': {
    text: 'Read a lease. The response includes the remaining time to live.',
    problems: ['lease-not-found'],
    path: '/v1/leases/7?keys=true',
    response: lease,
  },
  'POST /v1/leases/{id}/keepalive': {
    text: 'Keep a lease alive. Resets its time to live.',
    problems: ['lease-not-found'],
    path: '/v1/leases/7/keepalive',
    response: { id: '7', ttl: 30 },
  },
  'DELETE /v1/leases/{id}': {
    text: 'Revoke a lease. Deletes the keys that are attached to it.',
    problems: ['lease-not-found'],
    path: '/v1/leases/7',
    response: { revision: 5 },
  },
  'POST /v1/locks/{+name}': {
    text: 'Acquire a lock. With `wait`, the request blocks until you hold the lock or that time has passed.',
    problems: ['space-quota', 'lock-held'],
    client: `await db.withLock('job', async (lock) => {
  await lock.put('report', 'done');
});`,
    path: '/v1/locks/job',
    body: { ttl: '60s', owner: 'me' },
    response: held,
  },
  'GET /v1/locks': {
    text: 'List locks and elections. The response includes the holders and the waiting clients.',
    client: `const locks = await db.locks();`,
    response: {
      locks: [
        {
          name: 'job',
          kind: 'lock',
          ...held,
          owner: 'me',
          since: created_at,
          waiting: 0,
          queue: [],
        },
      ],
      next_cursor: null,
      revision: 6,
    },
  },
  'GET /v1/locks/{+name}': {
    text: 'Get the holder of a lock',
    path: '/v1/locks/job',
    response: { held: true, ...held, owner: 'me' },
  },
  'POST /v1/locks/{+name}/renew': {
    text: 'Renew a lock. Resets its time to live.',
    path: '/v1/locks/job/renew',
    ...holderHeaders,
    response: held,
  },
  'DELETE /v1/locks/{+name}': {
    text: 'Release a lock',
    path: '/v1/locks/job',
    ...holderHeaders,
    response: { revision: 7 },
  },
  'POST /v1/elections/{+name}/campaign': {
    text: 'Campaign in an election. With `wait`, the request blocks until you are the leader or that time has passed.',
    problems: ['space-quota', 'lock-held'],
    client: `for await (const term of db.elect('boss', 'a'))
  console.log('leader until this iteration ends');`,
    path: '/v1/elections/boss/campaign',
    body: { ttl: '60s', value: 'a' },
    response: holding,
  },
  'GET /v1/elections/{+name}': {
    text: 'Get the leader of an election',
    path: '/v1/elections/boss',
    response: { held: true, ...holding, value: 'a' },
  },
  'POST /v1/elections/{+name}/renew': {
    text: 'Renew leadership. Resets its time to live.',
    path: '/v1/elections/boss/renew',
    ...leaderHeaders,
    response: holding,
  },
  'PUT /v1/elections/{+name}': {
    text: "Replace the leader's value",
    problems: ['space-quota'],

    path: '/v1/elections/boss',
    ...leaderHeaders,
    body: { value: 'b' },
    response: { revision: 9 },
  },
  'GET /v1/elections/{+name}/observe': {
    text: 'Observe an election. Streams the current leader, then every change.',
    path: '/v1/elections/boss/observe',
    response: eventOf('leader', { revision: 9, token: 8, value: 'b', lease: held.lease }),
  },
  'DELETE /v1/elections/{+name}': {
    text: 'Resign as the leader',
    path: '/v1/elections/boss',
    ...leaderHeaders,
    response: { revision: 10 },
  },
  'GET /v1/me': {
    text: 'Get your identity. Returns your tenant and the keys that you can read and write.',
    client: `const { who, scope } = await db.me();`,
    response: {
      tenant: 'default',
      who: 'token:shop',
      scope: 'write',
      read: [{ prefix: 'orders/' }],
      write: [{ prefix: 'orders/' }],
      expires_at,
    },
  },
  'POST /v1/compact': {
    text: 'Compact the history. Deletes all history before a revision. Current values are kept.',
    problems: ['compacted', 'future-revision'],
    body: { revision: 5 },
    response: { compact_revision: 5, revision: 10 },
  },
  'GET /v1/members': {
    text: 'List members. Returns the role, region and replication lag of each member.',
    response: {
      tenant: 'default',
      leader: 1,
      voters: members,
      learners: [],
      members: members.map((slot) => ({
        place: slot,
        role: slot === 1 ? 'leader' : 'follower',
        region: 'weur',
        lag_entries: 0,
      })),
    },
  },
  'GET /v1/nodes': {
    text: "List self-hosted nodes. The response shows whether any single node can be stopped safely. A tenant's API token works too, but then only that tenant is checked.",
    response: {
      redundant: true,
      risk: null,
      nodes: [{ name: 'a', url: 'http://10.0.0.1:2380', state: 'ready' }],
    },
  },
  'PUT /v1/members': {
    text: 'Change the members',
    body: { voters: members },
    response: { voters: members, learners: [] },
  },
  'POST /v1/leader': {
    text: 'Transfer leadership to another member',
    body: { to: 2 },
    response: { leader: 2 },
  },
  'POST /v1/recover': {
    text: 'Recover from a lost quorum. One surviving member continues as a single-member group.',
    problems: ['precondition-failed'],
    body: { place: 2, group },
    response: { place: 2, group, remaining: [{ place: 3, detail: 'it did not respond' }] },
  },
  'GET /v1/status': {
    text: 'Get the status of each member',
    response: {
      tenant: 'default',
      leader: 2,
      members: members.map((slot) => ({
        place: slot,
        health: 'ok',
        role: slot === 2 ? 'leader' : 'follower',
        lagEntries: 0,
        region: 'weur',
        roundTrips: slot === 2 ? [{ place: 1, ms: 4.2 }] : [],
        groupId: group,
        term: 2,
        lastIndex: 15,
        commitIndex: 15,
        appliedIndex: 15,
        revision: 10,
      })),
    },
  },
  'GET /v1/overview': {
    text: "Get an overview. Returns the tenant's health, storage, last backup and traffic.",
    response: {
      tenant: 'acme',
      production: true,
      leader: 1,
      time: created_at,
      problems: [{ reason: 'silent-member', detail: 'Member 3 is unavailable.' }],
      members: members.map((slot) => ({
        place: slot,
        health: slot === 3 ? 'unreachable' : 'ok',
        region: null,
      })),
      storage: {
        bytes: 73_598,
        live_bytes: 120,
        quota_bytes: 1_048_576,
        history: 'fit',
        revision: 10,
      },
      backups: { scheduled: true, last: { taken_at: created_at, revision: 10, bytes: 2_048 } },
      minutes: [
        { time: '2026-12-22T18:25:00.000Z', requests: 9, errors: 0, p50_ms: 4, p99_ms: 11 },
      ],
      days: [{ day: '2026-12-22', requests: 9, rows_written: 14, bytes: 73_598 }],
    },
  },
  'GET /v1/usage': {
    text: 'Get storage usage',
    response: {
      tenant: 'default',
      revision: 10,
      compact_revision: 5,
      ...disk,
      members: members.map((slot) => ({ place: slot, ...disk, applied_index: 15 })),
    },
  },
  'GET /v1/snapshot': {
    text: 'Download a snapshot. The file contains the whole tenant.',
  },
  'POST /v1/restore': {
    text: 'Restore a snapshot. Creates a new tenant from the uploaded file. With `replace`, an operator can replace a tenant that has data.',
    problems: ['bad-snapshot', 'tenant-exists', 'precondition-failed'],
    path: '/t/copy/v1/restore',
    status: 201,
    response: { group, revision: 10, voters: members },
  },
  'POST /v1/migration': {
    text: 'Run a step of a migration from etcd. `quorate migrate` uses this route, and the request and response are protobuf messages.',
    problems: ['precondition-failed', 'space-quota', 'txn-too-large'],
    body: '',
  },
  'POST /v1/tokens': {
    text: 'Create an API token',
    problems: ['too-many-tokens'],
    body: { name: 'shop', scope: 'write', prefixes: ['orders/'], ttl: '30d' },
    status: 201,
    response: { ...token, token: 'quorate_…' },
  },
  'GET /v1/tokens': {
    text: 'List API tokens. The secrets are not included.',
    response: { tokens: [token] },
  },
  'DELETE /v1/tokens/{id}': {
    text: 'Revoke an API token',
    problems: ['token-not-found'],
    path: `/v1/tokens/${token.id}`,
    response: token,
  },
  'GET /v1/audit': {
    text: 'Read the audit log. It records reverts, and changes to users, roles, tokens and members.',
    path: '/v1/audit?limit=1',
    response: { entries: [{ ...revoked, subject: token.id }], before: 3 },
  },
  'POST /v1/sign-in': {
    text: 'Sign in with a link. Exchanges a single-use link for an API token.',
    body: { link: 'link_ChBh…' },
    status: 201,
    response: { ...token, token: 'quorate_ChBh…' },
  },
  'POST /v1/tickets': {
    text: 'Create a ticket. A ticket lets a browser watch keys or download a snapshot without a token.',
    body: { scope: 'watch', ttl: 30 },
    status: 201,
    response: { ticket: '1797963984.n41E…', scope: 'watch', expires_in: 30 },
  },
  'POST /v1/increment/{+key}': {
    text: 'Increment a counter. With `ttl` and `max`, the key is a rate limit window.',
    problems: ['not-an-integer', 'counter-overflow', 'space-quota', 'bad-key-encoding'],
    client: `const { value, exceeded } = await db.increment('visits', { by: 2, max: 100 });`,
    path: '/v1/increment/visits',
    body: { by: 2, max: 100 },
    response: { value: 2, exceeded: false, created: true, resets_in_ms: null, revision: 11 },
  },
  'POST /v1/increment': {
    text: 'Increment a counter with a binary key. Use `key64` for a key that cannot appear in a URL path.',
    problems: ['not-an-integer', 'counter-overflow', 'space-quota', 'range-required'],
    path: '/v1/increment?key64=Lg',
    body: { by: -1 },
    response: { value: -1, exceeded: false, created: true, resets_in_ms: null, revision: 12 },
  },
  'POST /v1/touch/{+key}': {
    text: 'Give a key a new TTL. The key keeps its value, and gets a new revision.',
    problems: ['key-not-found', 'space-quota', 'bad-key-encoding'],
    client: `await db.touch('visits', { ttl: '30m' });`,
    path: '/v1/touch/visits',
    body: { ttl: '30m' },
    response: { revision: 13, ...touched },
  },
  'POST /v1/touch': {
    text: 'Give a binary key a new TTL. Use `key64` for a key that cannot appear in a URL path.',
    problems: ['key-not-found', 'space-quota', 'range-required'],
    path: '/v1/touch?key64=Lg',
    body: { ttl: '30m' },
    response: { revision: 14, ...touched },
  },
  'PUT /admin/tenants/{name}': {
    text: 'Create a tenant. 202 means that it serves requests, but does not have its `replicas` or `local_reads` yet.',
    problems: ['space-quota', 'tenant-exists'],
    path: '/admin/tenants/acme',
    body: { size: 3, labels: { plan: 'gold' } },
    status: 201,
    response: acme,
  },
  'GET /admin/tenants/{name}': {
    text: 'Read a tenant',
    path: '/admin/tenants/acme',
    response: listed,
  },
  'GET /admin/tenants': {
    text: 'List tenants',
    path: '/admin/tenants?label=plan',
    response: { items: [listed], next_cursor: null },
  },
  'PATCH /admin/tenants/{name}': {
    text: 'Update a tenant. New `regions` move it while it serves, `replicas` adds and removes read replicas, and its `move` field shows the progress.',
    path: '/admin/tenants/acme',
    body: { labels: { plan: 'silver' } },
    response: changed,
  },
  'POST /admin/tenants/{name}/clone': {
    text: 'Clone a tenant. Creates a tenant with a copy of the keys, either current or from an earlier time.',
    problems: ['tenant-exists', 'future-revision', 'compacted', 'time-unknown', 'space-quota'],
    path: '/admin/tenants/acme/clone',
    body: { as: 'acme-yesterday', at: '2h' },
    status: 201,
    response: { ...acme, name: 'acme-yesterday', id: 'acme-yesterday', labels: {} },
  },
  'DELETE /admin/tenants/{name}': {
    text: 'Delete a tenant',
    path: '/admin/tenants/acme',
    response: {
      ...changed,
      revision: 3,
      state: 'deleted',
      deleted_at: changed.updated_at,
      purge_at: '2026-12-29T18:25:55.101Z',
    },
  },
  'POST /admin/tenants/{name}/undelete': {
    text: 'Undelete a tenant',
    problems: ['tenant-exists'],
    path: '/admin/tenants/acme/undelete',
    body: { id: 'acme' },
    response: { ...changed, revision: 4 },
  },
  'POST /admin/tenants/{name}/replace': {
    text: 'Replace a tenant with an empty one. The new tenant has the same name and settings, and the old one is kept as a deleted tenant.',
    problems: ['tenant-exists'],
    path: '/admin/tenants/acme/replace',
    body: { id: 'acme' },
    response: {
      ...changed,
      id: '_5f0c1a2b3c4d4e6f8a9b0c1d2e3f4a5b',
      revision: 5,
      replaced: { id: 'acme', revision: 181, was_empty: false },
    },
  },
  'POST /admin/plan': {
    text: 'Check changes to tenants. Returns the reasons why creating or updating them would fail, and changes nothing.',
    path: '/admin/plan',
    body: { items: [{ name: 'globex', create: { size: 1, regions: ['weur', 'eeur'] } }] },
    response: {
      default_size: 3,
      problems: [
        {
          name: 'globex',
          code: 'bad-request',
          detail: 'regions: 2 regions were given, but the size is 1',
        },
      ],
    },
  },
  'GET /admin/usage': {
    text: 'Get daily usage. Returns the billable usage of each tenant for each day in UTC.',
    path: '/admin/usage?from=2026-12-21&to=2026-12-21',
    response: {
      items: [
        {
          day: '2026-12-21',
          name: 'acme',
          id: 'acme',
          requests: 1440,
          rows_written: 8640,
          awake_seconds: 432.5,
          bytes: 290_816,
        },
      ],
      next_cursor: null,
    },
  },
  'POST /admin/tenants/{name}/restore': {
    text: 'Restore a backup. Creates a new tenant from the backup, or replaces an empty one. With `replace`, it also replaces one that has data.',
    problems: ['backup-not-found', 'backup-storage-failed', 'bad-snapshot', 'tenant-exists'],
    path: '/admin/tenants/acme-restored/restore',
    body: { backup },
    status: 201,
    response: { group, revision: 181, voters: members },
  },
  'GET /admin/backups': {
    text: 'List backups. Returns the latest backup of each tenant, or all backups of one tenant. With `check`, also verifies them.',
    problems: ['backup-storage-failed'],
    path: '/admin/backups?tenant=acme&check=1',
    response: {
      items: [
        {
          tenant: 'acme',
          backup,
          taken_at: '2026-12-22T01:00:00.000Z',
          revision: 181,
          bytes: 290_848,
          check: 'ok',
        },
      ],
      next_cursor: null,
    },
  },
  'POST /admin/backups': {
    text: 'Back up now. Starts the next round of scheduled backups, which saves the tenants that have changed, and returns without waiting for it.',
    problems: ['restore-running'],
    status: 202,
    response: { round: 'started' },
  },
  'GET /admin/backups/status': {
    text: "Get the backup status. Returns the schedule, the registry's latest backup, whether tokens are included, and whether the deployment started empty beside existing backups.",
    response: {
      scheduled: true,
      deployment: '6b29d5105c1a2b3c',
      registry: null,
      tokens: 'encrypted',
      schedule: { every: '1h', keep: null, destination: 's3://backups/kv', next_round_at: null },
      warnings: [],
      started_empty: { newest_backup_at: '2026-12-22T01:00:00.000Z' },
    },
  },
  'POST /admin/restore': {
    text: 'Restore the whole deployment from the backups of a lost one. Tenants that have been written to are skipped, unless `replace` is set. With `dry_run`, returns the plan and changes nothing.',
    problems: [
      'backup-not-found',
      'backup-storage-failed',
      'bad-snapshot',
      'several-deployments',
      'restore-running',
    ],
    body: { dry_run: true },
    response: { state: 'planned', ...restoredDeployment },
  },
  'GET /admin/restore': {
    text: 'Get the progress of the latest restore, with each tenant that it could not restore',
    response: { state: 'done', ...restoredDeployment },
  },
  'DELETE /admin/restore': {
    text: 'Give up the tenants that could not be restored, so that they start empty. Also dismisses the notice that the deployment started empty.',
    problems: ['restore-running'],
    status: 204,
  },
  'GET /admin/jobs': {
    text: 'List background jobs. With `failing`, list only those whose last attempt failed.',
    path: '/admin/jobs?failing=1',
    response: { items: [], next_cursor: null },
  },
  'GET /admin/registry': {
    text: "List the registry's members and their regions, and show its move if one is in progress",
    response: {
      size: 1,
      regions: ['weur'],
      members: [{ id: 761, region: 'weur', role: 'leader', reachable: true }],
    },
  },
  'PATCH /admin/registry': {
    text: 'Move the registry to other regions. It keeps serving, and 202 means that the move has started.',
    body: { regions: ['weur'] },
    response: {
      size: 1,
      regions: ['weur'],
      members: [{ id: 761, region: 'weur', role: 'leader', reachable: true }],
    },
  },
  'GET /admin/nodes': {
    text: 'List the nodes and whether they respond. It wakes no tenant. The list is empty on Cloudflare and for a single process.',
    response: { nodes: [] },
  },
  'POST /admin/drills': {
    text: 'Create a scratch tenant for `quorate check --drill`. It is purged after 30 minutes.',
    body: {},
    status: 201,
    response: {
      name: scratch,
      size: 3,
      replicas: [],
      local_reads: false,
      platform: 'cloudflare',
      has_backups: true,
    },
  },
  'POST /admin/drills/{name}/actions': {
    text: "Crash, cut off or probe a member of a scratch tenant. All other tenants are refused. An abort returns 202, and the member's `boot` in the status confirms it.",
    path: `/admin/drills/${scratch}/actions`,
    body: { action: 'cut-off', member: 2, for_ms: 100 },
    response: { was_cut_off: false },
  },
  'POST /admin/drills/{name}/restore': {
    text: 'Back up a scratch tenant, and restore the backup as another scratch tenant',
    problems: ['backup-storage-failed', 'bad-snapshot'],
    path: `/admin/drills/${scratch}/restore`,
    status: 201,
    response: { name: 'quorate-drill-9a8b7c6d5e4f3a2b1c0' },
  },
  'DELETE /admin/drills/{name}': {
    text: 'Purge a scratch tenant and its backups',
    path: `/admin/drills/${scratch}`,
    response: { purged: true },
  },
  'GET /admin/me': {
    text: 'Get your operator permissions',
    response: { scope: 'operator' },
  },
  'POST /admin/tokens': {
    text: 'Create an operator token. It has fewer permissions than `API_TOKEN`.',
    problems: ['too-many-tokens'],
    body: { name: 'billing', scope: 'tenants:read', ttl: '30d' },
    status: 201,
    response: { ...operatorToken, token: 'operator_…' },
  },
  'GET /admin/tokens': {
    text: 'List operator tokens. The secrets are not included.',
    response: { tokens: [operatorToken] },
  },
  'DELETE /admin/tokens/{id}': {
    text: 'Revoke an operator token',
    problems: ['token-not-found'],
    path: `/admin/tokens/${operatorToken.id}`,
    response: operatorToken,
  },
  'GET /admin/audit': {
    text: 'Read the operator audit log',
    path: '/admin/audit?limit=1',
    response: { entries: [{ ...revoked, subject: operatorToken.id }], before: 3 },
  },
  'POST /admin/token-keys': {
    text: 'Add a signing key. The new key signs all tokens from now on.',
    status: 201,
    response: { keys: [1, 2], signs: 2 },
  },
  'GET /admin/token-keys': {
    text: 'List signing keys. Returns their IDs, not their secrets.',
    response: { keys: [1, 2], signs: 2 },
  },
  'DELETE /admin/token-keys/{id}': {
    text: 'Delete a signing key. All tokens that it has signed become invalid.',
    problems: ['token-not-found'],
    path: '/admin/token-keys/1',
    response: { keys: [2], signs: 2 },
  },
};

export const operations: Readonly<Record<string, OperationDoc>> = Object.fromEntries(
  Object.entries(all).map(([operation, described]) => {
    const [, path = ''] = operation.split(' ');
    return [operation, { path, status: 200, ...described }];
  }),
);

export function operationDocOf({ method, path }: Pick<Route, 'method' | 'path'>): OperationDoc {
  return operations[`${method} ${path}`] ?? { text: '', path, status: 200 };
}

function eventOf(event: string, data: Readonly<Record<string, unknown>>): string {
  return `id: ${data.revision}\nevent: ${event}\ndata: ${JSON.stringify(data)}\n\n`;
}
