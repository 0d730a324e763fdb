/** The schemas of the JSON responses of /admin. */
import * as v from 'valibot';
import { wholeNumber } from '../../settings/tenant-settings.ts';
import { tenantSchema } from './tenant.ts';

export const jobKinds = [
  'tenant',
  'replacement',
  'move',
  'rebalance',
  'backups',
  'restore',
  'alert',
  'expiry',
  'drill',
  'recheck',
  'erasure',
  'unknown',
] as const;
export const restoreResults = ['waiting', 'restored', 'skipped', 'failed'] as const;
export const operatorScopes = ['tenants:read', 'tenants:write'] as const;

const invalidSchema = v.optional(v.array(v.strictObject({ key: v.string(), error: v.string() })));
const region = v.nullable(v.string());
const job = v.strictObject({
  kind: v.picklist(jobKinds),
  /** The id of a tenant, or the record that expires. Absent for jobs of the whole deployment. */
  subject: v.optional(v.string()),
  /** A `failing` job will be retried. A `failed` job was abandoned. */
  state: v.picklist(['pending', 'failing', 'failed']),
  next_run_at: v.optional(v.string()),
  failures: v.optional(v.number()),
  failing_since: v.optional(v.string()),
  error: v.optional(v.string()),
});
const node = v.strictObject({
  name: v.string(),
  url: v.string(),
  /** `expected`: the node was added, but has not been started yet. */
  state: v.picklist(['reachable', 'unreachable', 'expected']),
});
const tokenFields = {
  id: v.string(),
  name: v.string(),
  scope: v.picklist(operatorScopes),
  created_at: v.string(),
  expires_at: v.string(),
};
const keyId = v.pipe(v.number(), v.safeInteger(), v.minValue(1));
export const dailyUsage = v.strictObject({
  day: v.string(),
  name: v.string(),
  /** Distinguishes tenants that have had the same name. */
  id: v.string(),
  requests: wholeNumber,
  rows_written: wholeNumber,
  awake_seconds: v.number(),
  /** The bytes stored at the end of the day. */
  bytes: wholeNumber,
});

export const adminSchemas = {
  tenants: v.strictObject({
    items: v.array(tenantSchema),
    next_cursor: v.nullable(v.string()),
    invalid: invalidSchema,
    omits_implicit: v.optional(v.literal(true)),
    unchecked: v.optional(v.number()),
    built_in: v.optional(
      v.array(v.pick(tenantSchema, ['name', 'attention', 'expiring_tokens', 'region_risk'])),
    ),
    /**
     * Totals over all tenants that match `label` and `state`. `complete` is false if there were too
     * many to scan.
     */
    totals: v.optional(
      v.strictObject({
        tenants: v.number(),
        bytes: v.number(),
        attention: v.number(),
        complete: v.boolean(),
      }),
    ),
  }),
  plan: v.strictObject({
    default_size: v.number(),
    problems: v.array(v.strictObject({ name: v.string(), code: v.string(), detail: v.string() })),
    ignores_size: v.optional(v.array(v.string())),
  }),
  usage: v.strictObject({
    items: v.array(dailyUsage),
    next_cursor: v.nullable(v.string()),
    invalid: invalidSchema,
  }),
  backups: v.strictObject({
    items: v.array(
      v.strictObject({
        tenant: v.string(),
        /** The ID of the tenant that was backed up, and whether that tenant still owns the name. */
        id: v.optional(v.string()),
        owner: v.optional(v.picklist(['current', 'former'])),
        same_origin: v.optional(v.literal(true)),
        /** The name to restore. It and the next four fields are absent if there is no backup yet. */
        backup: v.optional(v.string()),
        taken_at: v.optional(v.string()),
        revision: v.optional(wholeNumber),
        bytes: v.optional(wholeNumber),
        /** The Raft group that was saved. Absent if unknown. */
        group: v.optional(v.string()),
        /** Why the tenant's backups currently fail. */
        fault: v.optional(v.string()),
        /** `ok`, or why the backup cannot be restored. Absent if it was not checked. */
        check: v.optional(v.string()),
        /** With `check`, the key that the backup needs, or `none`. Absent unless encryption is in use. */
        key_id: v.optional(v.string()),
      }),
    ),
    next_cursor: v.nullable(v.string()),
  }),
  backupRound: v.strictObject({ round: v.picklist(['started', 'running']) }),
  backupStatus: v.strictObject({
    scheduled: v.boolean(),
    schedule: v.nullable(
      v.strictObject({
        every: v.string(),
        keep: v.nullable(v.string()),
        destination: v.nullable(v.string()),
        next_round_at: v.nullable(v.string()),
        /** Version 0.13.0 omits it. */
        request_pending: v.optional(v.boolean()),
      }),
    ),
    /** The id in the names of this deployment's registry backups. */
    deployment: v.nullable(v.string()),
    registry: v.nullable(
      v.strictObject({ backup: v.string(), taken_at: v.string(), bytes: v.number() }),
    ),
    tokens: v.picklist(['encrypted', 'omitted']),
    /** The key that encrypts new backups: the first 16 hex digits of its SHA-256. */
    key_id: v.optional(v.string()),
    warnings: v.array(v.string()),
    /** Present if the destination does not accept backups. `warnings` has the cause. */
    failing: v.optional(v.literal(true)),
    /**
     * Set if the deployment started empty although another deployment's backups exist, and has not
     * restored them.
     */
    started_empty: v.nullable(v.strictObject({ newest_backup_at: v.string() })),
  }),
  restoreAll: v.strictObject({
    state: v.picklist(['none', 'planned', 'running', 'done']),
    /** The lost deployment, and the time of its registry's backup. */
    deployment: v.optional(v.string()),
    backup_at: v.optional(v.string()),
    started_at: v.optional(v.string()),
    finished_at: v.optional(v.string()),
    tokens: v.optional(v.picklist(['restored', 'reissue'])),
    /**
     * True if something that was backed up is not restored. `warnings` and `items` have the details.
     * In a dry run, it covers only this page.
     */
    incomplete: v.optional(v.boolean()),
    warnings: v.array(v.string()),
    /** Why the last attempt failed. The job retries it. */
    error: v.optional(v.string()),
    /** In a dry run, all but `total` count this page only. */
    counts: v.strictObject({
      total: wholeNumber,
      waiting: wholeNumber,
      restored: wholeNumber,
      skipped: wholeNumber,
      failed: wholeNumber,
    }),
    /** Absent in a dry run, which reads no backups. */
    holding_tasks: v.optional(wholeNumber),
    /** The tenants that have a `detail`, or all of them in a dry run. */
    items: v.array(
      v.strictObject({
        name: v.string(),
        id: v.string(),
        result: v.picklist(restoreResults),
        backup: v.optional(v.string()),
        detail: v.optional(v.string()),
        /** The tenant lacks something that was backed up. */
        incomplete: v.optional(v.boolean()),
      }),
    ),
    next_cursor: v.nullable(v.string()),
  }),
  erasure: v.strictObject({
    id: v.string(),
    name: v.string(),
    pending: v.boolean(),
    purged: v.array(v.string()),
    deleted_files: wholeNumber,
    remaining: v.array(
      v.strictObject({
        kind: v.picklist(['tenant', 'backups']),
        id: v.string(),
        detail: v.string(),
      }),
    ),
    unproven: v.array(
      v.strictObject({
        id: v.string(),
        first_at: v.string(),
        last_at: v.string(),
        backup: v.string(),
      }),
    ),
    warnings: v.array(v.string()),
  }),
  jobs: v.strictObject({
    items: v.array(job),
    next_cursor: v.nullable(v.string()),
  }),
  registry: v.strictObject({
    ...v.pick(tenantSchema, ['size', 'move', 'warning']).entries,
    regions: v.array(region),
    members: v.array(
      v.strictObject({
        id: v.number(),
        region,
        reachable: v.boolean(),
        role: v.picklist(['leader', 'follower', 'learner']),
      }),
    ),
  }),
  nodes: v.strictObject({ nodes: v.array(node) }),
  operator: v.strictObject({
    scope: v.picklist(['operator', ...operatorScopes]),
    warnings: v.optional(v.array(v.string())),
  }),
  operatorToken: v.strictObject(tokenFields),
  newOperatorToken: v.strictObject({ ...tokenFields, token: v.string() }),
  oldKeys: v.strictObject({
    tenant: v.string(),
    prefix: v.string(),
    keys: v.array(v.strictObject({ name: v.string(), expiration: v.optional(v.number()) })),
    next_cursor: v.nullable(v.string()),
  }),
  tokenKeys: v.strictObject({ keys: v.array(keyId), signs: v.nullable(keyId) }),
};

/** The types of the responses, such as `Admin['jobs']`. */
export type Admin = {
  [Name in keyof typeof adminSchemas]: v.InferOutput<(typeof adminSchemas)[Name]>;
};

export interface Candidate {
  readonly deployment: string;
  readonly started_at: string;
  readonly backup_at: string;
  readonly tenants?: number;
  readonly restored_from?: string;
}
