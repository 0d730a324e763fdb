/** The operations under /admin. */
import { created_at, expires_at, group, members, type Operations, revoked } from './common.ts';

const backup = 'acme/2026-12-22T010000Z.g5f0c1a2b3c4d5e6f.r181.snapshot';
const scratch = 'quorate-drill-5f0c1a2b3c4d5e6f708';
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

const registry = {
  size: 1,
  regions: ['weur'],
  members: [{ id: 761, region: 'weur', role: 'leader', reachable: true }],
};

export const adminOperations: Operations = {
  'PUT /admin/tenants/{name}': {
    text: 'Create a tenant. The request is safe to repeat, and returns 409 if the tenant has different settings. For a sign-up, also send `KV-Creation-Key`. 202 means that it serves requests, but does not have its `replicas` or `local_reads` yet.',
    isHarmless: true,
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
    text: 'List tenants. Follow `next_cursor`, even if a page is empty. Deleted tenants are listed only with `state=deleted`, and `default` and implicit tenants only with `include`.',
    path: '/admin/tenants?label=plan',
    response: { items: [listed], next_cursor: null },
  },
  'PATCH /admin/tenants/{name}': {
    text: 'Update a tenant. Send only the settings that change. `null` removes a label or resets a limit. New `regions` move it while it serves, `replicas` adds and removes read replicas, and its `move` field shows the progress.',
    path: '/admin/tenants/acme',
    body: { labels: { plan: 'silver' } },
    response: changed,
  },
  'POST /admin/tenants/{name}/clone': {
    text: 'Clone a tenant. Creates a tenant with a copy of the keys, either current or from an earlier time.',
    isHarmless: true,
    problems: ['tenant-exists', 'future-revision', 'compacted', 'time-unknown', 'space-quota'],
    path: '/admin/tenants/acme/clone',
    body: { as: 'acme-yesterday', at: '2h' },
    status: 201,
    response: { ...acme, name: 'acme-yesterday', id: 'acme-yesterday', labels: {} },
  },
  'DELETE /admin/tenants/{name}': {
    text: 'Delete a tenant. After a 200 response, it is inaccessible, and its name is free. `purge` removes its data permanently, and also needs `id` if the tenant is already deleted. A purge returns 204, or 202 while an unreachable member or node may have a copy, or while the backup destination cannot record it. The response header `KV-Copies` has the IDs of up to 50 copies that can still be undeleted.',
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
    text: 'Undelete a tenant. Send the `id` from the response to its deletion, or from the list of deleted tenants. If it replaces another tenant, it loses its history.',
    problems: ['tenant-exists'],
    path: '/admin/tenants/acme/undelete',
    body: { id: 'acme' },
    response: { ...changed, revision: 4 },
  },
  'POST /admin/tenants/{name}/replace': {
    text: 'Replace a tenant with an empty one. The new tenant has the same name and settings, and the old one is kept as a deleted tenant. To make the request safe to repeat, send the old tenant’s `id`.',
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
  'POST /admin/erasures': {
    text: 'Erase a customer. Purges a tenant and its copies, and permanently deletes their backups.',
    problems: ['tenant-not-found', 'tenant-exists', 'backup-storage-failed'],
    path: '/admin/erasures',
    body: { id: 'acme-yesterday' },
    response: {
      id: 'acme-yesterday',
      name: 'acme-yesterday',
      pending: false,
      purged: ['acme-yesterday'],
      deleted_files: 3,
      remaining: [],
      unproven: [],
      warnings: [],
    },
  },
  'POST /admin/plan': {
    text: 'Check changes to tenants. Returns the reasons why up to 100 creations or updates would fail, and changes nothing.',
    isHarmless: true,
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
    text: 'Get daily usage. Returns the billable usage of each tenant for each day in UTC. The header `KV-Warning` is set if some of these days may be incomplete. With `fresh`, the first pages may be empty, so follow `next_cursor` to the end.',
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
    text: 'Restore a backup. Creates a new tenant from the backup, or replaces an empty one. With `replace`, it also replaces one that has data, whose API tokens then stop working. No tokens are restored. An existing tenant accepts only its own backups, unless `other_origin` is set.',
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
    text: "Back up now. Starts the next round of scheduled backups, which saves the tenants that have changed, and returns without waiting for it. If a round is `running`, the requested one follows it. Retention keeps each tenant's new backup, and its newest one from before the request, for seven days.",
    isHarmless: true,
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
    response: registry,
  },
  'PATCH /admin/registry': {
    text: 'Move the registry to other regions. It keeps serving, and 202 means that the move has started.',
    body: { regions: ['weur'] },
    response: registry,
  },
  'GET /admin/nodes': {
    text: 'List the nodes and whether they respond. It wakes no tenant. The list is empty on Cloudflare and for a single process.',
    response: { nodes: [] },
  },
  'POST /admin/drills': {
    text: 'Create a scratch tenant for `quorate check --drill`. It is purged after 30 minutes.',
    isHarmless: true,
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
    text: 'Get your operator permissions, and the invalid settings',
    response: { scope: 'operator' },
  },
  'POST /admin/tokens': {
    text: 'Create an operator token. It has fewer permissions than `QUORATE_API_TOKEN`.',
    isHarmless: true,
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
  'GET /admin/old-kv': {
    text: 'List the keys of the Workers KV namespace that is being moved, and show its destination',
    response: { tenant: 'default', prefix: 'users/', keys: [{ name: 'ann' }], next_cursor: null },
  },
  'GET /admin/old-kv/value': {
    text: 'Read a value of that namespace, or get 204 if there is none. The header `kv-metadata` has its metadata as JSON, and `kv-destination` has `TENANT/PREFIX`. Both are percent-encoded.',
    path: '/admin/old-kv/value?name=ann',
  },
  'POST /admin/old-kv/values': {
    text: 'Read several values of that namespace. The first line is a JSON array with `{size, metadata}` or null for as many of the names as fit, and the values follow it. A value above 1.5 MiB may be truncated.',
    isHarmless: true,
    body: { names: ['ann'] },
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
