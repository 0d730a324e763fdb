/** The prose of the OpenAPI document. Everything else in it is generated from the route tables. */
import type { AccessLevel } from '../routing/route.ts';

/** The operations by their tags, in the order in which a reader needs them. */
export const groups: readonly { readonly name: string; readonly tags: readonly string[] }[] = [
  { name: 'Keys', tags: ['kv', 'touch', 'increment', 'txn', 'watch', 'changes'] },
  { name: 'Leases', tags: ['leases'] },
  { name: 'Locks and elections', tags: ['locks', 'elections'] },
  { name: 'Scheduled work', tags: ['scheduled'] },
  { name: 'Access', tags: ['me', 'tokens', 'sign-in', 'tickets', 'audit'] },
  {
    name: 'History and backups',
    tags: ['revert', 'compact', 'snapshot', 'restore', 'migration', 'moves'],
  },
  {
    name: 'Members',
    tags: ['overview', 'status', 'usage', 'members', 'leader', 'recover', 'nodes'],
  },
  { name: 'Deployment', tags: ['admin'] },
];

export const parameterTexts: Readonly<Record<string, string>> = {
  accept:
    'The media type of the response. If a generated client omits this header, set it yourself',
  at: 'Read the keys as of this time, such as `2026-12-21T10:00Z`, or this revision',
  attention: 'Return only tenants that need attention, with totals',
  as: 'The response format. Overrides the Accept header',
  before: 'Return only older entries. Pass `before` from the previous page',
  replace: 'Replace the tenant even if it has data, and keep that data as a deleted tenant',
  bump_revision: 'Increase the revisions of the restored tenant by this number',
  check: 'Verify each backup by reading it, as long as the timeout allows',
  consistency: 'With `serializable`, one member responds from its local state, which may be stale',
  contains: 'Return only keys whose name or value contains this string, ignoring case',
  count_only: 'Return only the number of keys',
  counts: 'With `delimiter`: return the number of keys and the latest change under each prefix',
  cursor: 'The `next_cursor` from the previous page',
  delimiter: 'List one level of a hierarchy. Deeper keys are grouped into prefixes',
  dry_run: 'Count the keys without deleting them',
  end: 'The end of the key range, exclusive',
  failed: 'Return only calls that have failed for good',
  failing: 'Return only jobs whose last attempt failed',
  fresh: 'Query the members for their current usage, which wakes them',
  from: 'The first revision. `/v1/changes` also accepts a time, and `/admin/usage` takes a day. By default, a watch starts now',
  function: 'Return only the calls of this procedure or task',
  id: 'Select the tenant with this ID, which is never reused. With `function`, select a scheduled call',
  include: 'Also list the tenant `default`, the `implicit` tenants, or `all` of them',
  key: 'A single key',
  key64: 'A single key, encoded as base64url',
  keys: 'Include the keys that are attached to the lease',
  keys_only: 'Omit the values',
  label: 'Return only tenants with this label: `name` or `name=value`',
  lastEventId: 'Resume after this event, like the Last-Event-ID header',
  lease: 'Attach the key to this lease',
  limit: 'The maximum number of items per page',
  max_staleness: 'With `serializable`: fail if the data may be older than this',
  min_mod_revision: 'Return only keys that were modified at or after this revision',
  min_revision: 'Wait until the member has this revision, so that you read your own writes',
  only: 'Return only this type of event',
  name: 'The name of the key',
  order: 'The sort order',
  prefix:
    'Select all keys with this prefix. An empty prefix selects every key, but a delete refuses it',
  production: 'Include whether the tenant has the label `production`',
  prev: 'Include the previous item',
  progress: 'Send the current revision every ten minutes while the watch is idle',
  purge: 'Confirm that the data may be deleted permanently',
  revision: 'Read the keys as of this revision',
  search:
    'Return only tenants whose name or labels contain each of these words, ignoring case. A word can also be the whole `id` or `origin.id`.',
  sort: 'The field to sort by. Only lists sorted by key support cursors',
  start: 'The start of the key range, inclusive',
  state: 'Return only tenants in this state',
  ticket: 'A ticket, instead of the Authorization header',
  timeout: 'The request timeout. The default is 5 s, and the maximum is 60 s',
  to: 'The last revision, time or day',
  ttl: 'Delete the key after this time, such as `500ms` or `30d`. A bare number means seconds',
  value_bytes: 'Truncate values to this many bytes. `size` gives the full length',
  via: 'The member that serves the read or the watch',
  tenant: 'List all backups of this tenant',
  'idempotency-key': 'A write is applied only once, no matter how often it is sent with this key',
  'if-match':
    'Proceed only if the key was last modified at this revision, given in quotes. Use `*` to require only that the key exists. For a lock, pass its token',
  'if-none-match':
    'Proceed only if the key does not have this revision, in quotes, or with `*` if it does not exist',
  'kv-consistency': 'Same as the `consistency` parameter',
  'kv-creation-key':
    'A random UUID. The request fails with `tenant-exists` if the tenant was created without this key, and returns 201 if it is repeated',
  'kv-fence': '`{lock}={token}`: reject the write unless this token still holds the lock',
  'kv-min-revision': 'Same as the `min_revision` parameter',
  'last-event-id': 'Resume after this revision',
  prefer: '`wait=30` waits up to 30 s for a change before returning 304 or 404',
};

export const whoTexts: Readonly<Record<AccessLevel, string>> = {
  caller: '',
  user: '',
  root: 'If auth is enabled, this requires the root role or an API token with the scope `admin`.',
  group: 'Requires the root role or `API_TOKEN`. API tokens cannot manage members.',
  operator: "Requires the deployment's `API_TOKEN`.",
  'tenants:read':
    'Requires `API_TOKEN`, or an operator token with the scope `tenants:read` or `tenants:write`.',
  'tenants:write': 'Requires `API_TOKEN`, or an operator token with the scope `tenants:write`.',
};
