/**
 * A tenant's record in the registry, and the keys that belong to it (src/control/tenants/README.md#states).
 *
 * - `tenants/{name}` holds the record of the tenant that has the name.
 * - `deleted/{id}` holds it from the tenant's deletion until its purge.
 * - `due/{time}/{id}` is the tenant's job. It exists while a step is unfinished (jobs/job.ts).
 * - `retired/{name}` means that no later tenant gets the name as its ID.
 */

import * as v from 'valibot';
import { hintsIn } from '../../common/placement/location-hints.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import {
  type Move,
  moveSchema,
  originEntries,
  replacedEntries,
  type Tenant,
  tenantId,
  tenantSchema,
  tenantStates,
} from '../../common/protocol/responses/tenant.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';
import { withConfig } from '../../common/settings/config.ts';
import {
  recordSettings,
  type Settings,
  type SomeSettings,
  settingsFrom,
  wholeNumber,
} from '../../common/settings/tenant-settings.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import type { ControlEnv } from '../env.ts';
import { openEnum, parseRow } from '../parse-row.ts';
import type { Row } from '../registry.ts';
import { usageSchema } from './usage-schema.ts';

export type { Tenant };

export const storedMoveSchema: v.GenericSchema<Move> = v.object({
  ...moveSchema.entries,
  reason: openEnum<Move['reason']>(),
  phase: openEnum<Move['phase']>(),
});

/**
 * A move that has made no progress for this long needs attention, and abandons unreachable
 * learners.
 */
export const moveStalledMs = 300_000;

/**
 * The ID that a tenant was created with, and whether it was the first one under its name. A restore or
 * replacement changes the ID but not the origin, so client certificates name the origin (tenants/certified.ts).
 */
export type Origin = NonNullable<Tenant['origin']>;

/** A random ID without a recorded origin counts as a reused name. */
export function originOf({ name, id, origin }: Pick<Tenant, 'name' | 'id' | 'origin'>): Origin {
  return origin ?? { id, is_first: id === name };
}

/** A new group has neither replicas nor local reads, so the tenant's job has to add them. */
export function hasReadSettings({ replicas = [], local_reads = false }: Tenant): boolean {
  return replicas.length > 0 || local_reads;
}

/** The progress of a clone (copy.ts). */
export interface Copy {
  readonly from: TenantId;
  /** The source's revision that is copied. */
  readonly revision: number;
  /** All keys have been copied. */
  readonly isWhole?: true;
  /**
   * The slot that gets the snapshot instead of slot 1, because a node was down. It becomes the record's `founders`
   * only with the state `active`, because the founders of a tenant that is being created start without data.
   */
  readonly founders?: Founders | undefined;
  /** The snapshot that is being sent, or null if a new one has to be opened. */
  readonly stream: {
    readonly id: string;
    readonly place: number;
    /** The id of the group that the snapshot will create. */
    readonly group: string;
    /** The position of the next part, or null after the last one. */
    readonly cursor: string | null;
    /** The number of chunks that have been stored. */
    readonly sent: number;
  } | null;
}

/** A replacement that has been requested, and is neither complete nor canceled (tenants/replace.ts). */
export interface Replacement {
  /** The group that takes over the name. Until then it has a record among the deleted tenants. */
  readonly successor: TenantId;
  /** The replacement is canceled if the tenant has data. */
  readonly ifEmpty: boolean;
  readonly reason: 'restore' | 'replace' | 'delete' | 'purge' | 'undelete';
  /** The successor is empty, and continues above the tenant's revisions (tenants/floor.ts). */
  readonly setsFloor?: boolean | undefined;
  /** If a step fails after this time, the replacement is canceled. */
  readonly untilMs: number;
}

/** The first members of a group that is created while a node is down (tenants/founders.ts). */
const foundersSchema = v.object({
  groupId: v.string(),
  rulesVersion: wholeNumber,
  voters: v.array(v.object({ place: wholeNumber, incarnation: v.string() })),
});
export type Founders = v.InferOutput<typeof foundersSchema>;

export interface MemberLocation {
  readonly slot: number;
  /** Null if it is unknown. */
  readonly region: string | null;
}

/**
 * The information that a record keeps about its group's slots, once its members or regions have
 * changed.
 */
export interface Placement {
  /** The regions that the founding slots were created in. */
  readonly foundingRegions: readonly string[];
  /** The tenant's regions before it shrank. It grows into them again, unless `regions` has been set since. */
  readonly formerRegions?: readonly string[] | undefined;
  /** The slots that a purge has to wipe besides the founding ones. */
  readonly slots: readonly number[];
  /** The voters, the leader first, and the read replicas, as the last move has left them. */
  readonly members?: readonly MemberLocation[] | undefined;
  /** The members that the current move considers lost. */
  readonly lost?: readonly number[] | undefined;
  /** The regions of the voters during a replacement, which override `size` and `regions`. */
  readonly wanted?: readonly (string | null)[] | undefined;
  /**
   * The learners that the current move has not added, but promotes because it needs their slots. It
   * never removes them. Outside a cluster of nodes, a move avoids such slots unless this field is
   * present.
   */
  readonly borrowed?: readonly number[] | undefined;
}

const slots = v.array(wholeNumber);
export const placementSchema = v.object({
  foundingRegions: v.array(v.string()),
  formerRegions: v.optional(v.array(v.string())),
  slots,
  members: v.optional(v.array(v.object({ slot: wholeNumber, region: v.nullable(v.string()) }))),
  lost: v.optional(slots),
  borrowed: v.optional(slots),
  wanted: v.optional(v.array(v.nullable(v.string()))),
});

export function placementOf({ tenant, placement }: TenantRecord): Placement {
  return placement ?? { foundingRegions: tenant.regions, slots: [] };
}

/** The tenant's regions, followed by those that it has lost by shrinking. */
export function regionsToRegrow({ tenant: { regions }, placement }: TenantRecord): string[] {
  const former = regions.length > 0 ? (placement?.formerRegions ?? []) : [];
  return [...regions, ...former.filter((region) => !regions.includes(region))];
}

/** Returns the record's placement for a change to `size` members. */
export function placementForSize(record: TenantRecord, size: number): Placement {
  const losesRegions = size < record.tenant.regions.length;
  return {
    ...placementOf(record),
    ...(losesRegions && { formerRegions: regionsToRegrow(record) }),
  };
}

/**
 * Returns the members that a router can try first. Manual changes and unfinished moves make the
 * list outdated, so it is only a hint.
 */
export function membersOfRecord({ placement }: TenantRecord): readonly MemberLocation[] {
  return placement?.members ?? [];
}

/** A tenant with the control plane's internal state. */
export interface TenantRecord {
  readonly tenant: Tenant;
  /** The key of the tenant's job, or null if nothing is left to do. */
  readonly due: string | null;
  /** The group's size may differ from the desired one. The tenant's job starts a move if there is none. */
  readonly isResizing: boolean;
  /**
   * The tenant has one member by default and not by choice, so it grows with the nodes
   * (self-hosted/worker/control/sizes.ts).
   */
  readonly growsWithNodes: boolean;
  /** The state that `undelete` restores. Only a deleted tenant has one. */
  readonly stateBefore: Tenant['state'] | null;
  /** A deleted tenant's last report, which `undelete` restores too. */
  readonly usage?: TenantUsage | undefined;
  /**
   * The revision at which a deleted tenant's group was known to be closed. Read it with `isClosed`. It is not a
   * flag, so a value that has outlasted an undeletion has no effect.
   */
  readonly closedRevision?: number | undefined;
  /** An implicit tenant has this until its adoption is finished. Read it with `servingState`. */
  readonly isBeingAdopted?: true | undefined;
  /** Identifies the call that has created the tenant, so that its retries succeed and other calls fail. */
  readonly creationKey?: string | undefined;
  /** A clone has this until it serves requests. */
  readonly copy?: Copy | undefined;
  /**
   * A group that is created while a node is down has this until it has all its members. In the state `creating`,
   * it means that the group starts empty.
   */
  readonly founders?: Founders | undefined;
  readonly placement?: Placement | undefined;
  readonly replacement?: Replacement | undefined;
  readonly modRevision: bigint;
}

/**
 * A job is first due after this time. It is longer than a request may take, so the job does not
 * repeat a step while the request is still running it.
 */
export const firstRunDelayMs = 60_000;

/** The last report of the tenant's leader (usage/reports.ts). */
export const usageKey = (name: string) => `usage/${name}`;
export const deletedKey = (id: string) => `deleted/${id}`;
export const retiredKey = (name: string) => `retired/${name}`;
/** Backups outlive a purge, so this row keeps a restore from reviving the tenant. */
export const purgedKey = (name: string, id: string) => `purged/${name}/${id}`;

/**
 * Whether this is a successor, which is stored as deleted until it gets its name (tenants/successor.ts). A deletion
 * sets `updated_at`. A recovery that finds a tenant deleted does not, but it keeps the tenant for at least a day.
 */
export function isReserved({ state, updated_at, deleted_at = '', purge_at = '' }: Tenant): boolean {
  const keptMs = Date.parse(purge_at) - Date.parse(deleted_at);
  return state === 'deleted' && updated_at === undefined && keptMs < dayMs;
}

/** The tenant's state, except that a tenant that is being adopted counts as active, because its group is open. */
export function servingState(
  record: Pick<TenantRecord, 'tenant' | 'isBeingAdopted'>,
): Tenant['state'] {
  const { state } = record.tenant;
  return state === 'creating' && record.isBeingAdopted ? 'active' : state;
}

/** Whether this is an unfinished clone, or a group whose founders may never have started. Its data is not kept. */
export function isPartial({ tenant, copy, founders }: TenantRecord): boolean {
  return copy !== undefined || (founders !== undefined && tenant.state === 'creating');
}

/** Whether clients have been able to use the tenant. */
export function hasServed(record: Pick<TenantRecord, 'tenant' | 'stateBefore' | 'isBeingAdopted'>) {
  return (record.stateBefore ?? servingState(record)) !== 'creating' && !isReserved(record.tenant);
}

const copySchema: v.GenericSchema<Copy> = v.object({
  from: tenantId,
  revision: wholeNumber,
  founders: v.optional(foundersSchema),
  stream: v.nullable(
    v.object({
      id: v.string(),
      place: wholeNumber,
      group: v.string(),
      cursor: v.nullable(v.string()),
      sent: wholeNumber,
    }),
  ),
});

const storedSchema: v.GenericSchema<StoredRecord> = v.object({
  ...v.partial(recordSettings).entries,
  ...v.pick(tenantSchema, ['name', 'id', 'revision', 'state', 'size', 'regions', 'labels']).entries,
  ...v.pick(tenantSchema, ['created_at', 'updated_at', 'deleted_at', 'purge_at']).entries,
  jurisdiction: v.exactOptional(v.nullable(openEnum<NonNullable<Tenant['jurisdiction']>>())),
  due: v.nullable(v.string()),
  move: v.optional(storedMoveSchema),
  isResizing: v.exactOptional(v.boolean()),
  growsWithNodes: v.exactOptional(v.boolean()),
  stateBefore: v.exactOptional(v.nullable(v.picklist(tenantStates))),
  usage: v.optional(usageSchema),
  closedRevision: v.optional(wholeNumber),
  isBeingAdopted: v.optional(v.literal(true)),
  creationKey: v.optional(v.string()),
  copy: v.optional(copySchema),
  founders: v.optional(foundersSchema),
  placement: v.optional(placementSchema),
  replaced: v.optional(v.object(replacedEntries)),
  replaced_by: v.optional(tenantId),
  origin: v.optional(v.object(originEntries)),
  replacement: v.optional(
    v.object({
      successor: tenantId,
      ifEmpty: v.boolean(),
      setsFloor: v.optional(v.boolean()),
      untilMs: v.number(),
      reason: openEnum<Replacement['reason']>(),
    }),
  ),
});

/** Throws InvalidRow. */
export function parseRecord(row: Row): TenantRecord {
  const {
    due,
    isResizing = false,
    growsWithNodes = false,
    stateBefore = null,
    usage,
    closedRevision,
    isBeingAdopted,
    creationKey,
    copy,
    founders,
    placement,
    replacement,
    ...fields
  } = parseRow(storedSchema, row);
  // Older records lack the newer settings.
  const tenant = { ...fields, ...settingsFrom(fields) };
  const internalState = {
    isResizing,
    growsWithNodes,
    stateBefore,
    usage,
    closedRevision,
    isBeingAdopted,
    creationKey,
    copy,
    founders,
    placement,
  };
  return { tenant, due, ...internalState, replacement, modRevision: row.modRevision };
}

type StoredRecord = Omit<Tenant, Exclude<keyof Settings, 'size'> | 'usage'> &
  SomeSettings &
  Pick<TenantRecord, 'due'> &
  Partial<Omit<TenantRecord, 'tenant' | 'modRevision'>>;

export function serializeRecord({
  tenant,
  due,
  isResizing,
  growsWithNodes,
  stateBefore,
  usage,
  closedRevision,
  isBeingAdopted,
  creationKey,
  copy,
  founders,
  placement,
  replacement,
}: Omit<TenantRecord, 'modRevision'>): string {
  const internalState = {
    ...(isResizing && { isResizing }),
    ...(growsWithNodes && { growsWithNodes }),
    ...(stateBefore && { stateBefore }),
    usage,
    closedRevision,
    isBeingAdopted,
    creationKey,
    copy,
    founders,
    placement,
    replacement,
  };
  return JSON.stringify({ ...tenant, implicit: undefined, due, ...internalState });
}

/** The configuration of the deployment as it is for this tenant while its objects are created. */
export function envFor(env: ControlEnv, { size, regions }: Tenant): ControlEnv {
  const members = ([1, 3, 5] as const).find((valid) => valid === size);
  if (regions.length === 0) return withConfig(env, { members });
  // All five founding slots are queried when a group is created, so each needs a region.
  return withConfig(env, { members, locationHints: hintsIn(regions) });
}
