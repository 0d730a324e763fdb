/**
 * A tenant as the registry keeps it, and the keys of its record.
 *
 * `tenants/{name}` has the record of the tenant that the name stands for. `deleted/{id}` has it from
 * when the tenant is deleted until nothing is left of it. `due/{time}/{id}` exists while a step of
 * that tenant is unfinished, and says when to look at it next. `retired/{name}`: a tenant of
 * that name was deleted. No later one gets the name as its id.
 */
import * as v from 'valibot';
import { type Jurisdiction, jurisdictions } from '../../api/jurisdiction.ts';
import type { TenantId } from '../../api/member.ts';
import type { TenantUsage } from '../../api/usage.ts';
import type { ControlEnv } from '../env.ts';
import type { Row } from '../registry.ts';

export const labelsMax = 32;

export const jurisdictionNames = Object.keys(jurisdictions) as Jurisdiction[];

const whole = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

export const tenantStates = ['creating', 'active', 'suspended', 'deleted', 'purging'] as const;

/** Why a tenant needs somebody (attention.ts). */
export const attentionReasons = [
  ...(['unfinished', 'corrupt', 'full', 'nearly-full', 'silent-member'] as const),
  ...(['no-leader', 'limited', 'unsaved', 'members', 'token-expiring'] as const),
];

/** The registry alone decides which id a tenant has. */
const tenantId = v.string() as v.GenericSchema<string> as v.GenericSchema<TenantId>;

/** What clients are shown. */
export const tenantSchema = v.strictObject({
  name: v.string(),
  /** Names the tenant's objects, and no other tenant's ever. */
  id: tenantId,
  /** Rises with each change of what is wanted. */
  revision: whole,
  state: v.picklist(tenantStates),
  /** Voting members. */
  size: whole,
  /** One for each place, from place 1 on. Empty: the deployment's setting counts. */
  regions: v.array(v.string()),
  /** About the regions. Only an answer about this tenant alone has it. */
  warning: v.optional(v.string()),
  /** Null: the objects may be anywhere. It is part of the id, so it never changes. */
  jurisdiction: v.nullable(v.picklist(jurisdictionNames)),
  labels: v.record(v.string(), v.string()),
  /** Null: as the deployment has it. */
  quota_bytes: v.nullable(whole),
  /** Null: no limit. */
  requests_per_second: v.nullable(whole),
  /** Places of the members, and their use of storage, as last reported. Absent: not yet. */
  members: v.optional(v.array(whole)),
  usage: v.optional(v.strictObject({ bytes: whole, revision: whole, reported_at: v.string() })),
  /** Why somebody should look at the tenant. Absent: nobody has to, or the answer is to a change. */
  attention: v.optional(v.array(v.picklist(attentionReasons))),
  /** Present with the reason `token-expiring`. */
  expiring_tokens: v.optional(
    v.array(
      v.strictObject({
        ...{ id: v.string(), name: v.string() },
        ...{ expires_at: v.string(), last_used_at: v.string() },
      }),
    ),
  ),
  created_at: v.string(),
  /** Of the newest change. Absent: there was none. */
  updated_at: v.optional(v.string()),
  deleted_at: v.optional(v.string()),
  /** Until then `undelete` brings the tenant back. */
  purge_at: v.optional(v.string()),
});
export type Tenant = v.InferOutput<typeof tenantSchema>;

/** How far the keys of another tenant have come here (copy.ts). */
export interface Copy {
  readonly from: TenantId;
  /** At which the keys are taken. */
  readonly revision: number;
  /** All keys are there. */
  readonly isWhole?: true;
  /** The snapshot that is being sent; null: another one has to begin. */
  readonly stream: {
    readonly id: string;
    readonly place: number;
    /** The id of the group that is to be born of it. */
    readonly group: string;
    /** Of the next part; null: all chunks are there. */
    readonly cursor: string | null;
    /** Chunks that are there. */
    readonly sent: number;
  } | null;
}

/** A tenant with what only the service has to know. */
export interface TenantRecord {
  readonly tenant: Tenant;
  /** The key of the unfinished step; null: nothing is left to do. */
  readonly due: string | null;
  /** The group may have another size than is wanted. */
  readonly isResizing: boolean;
  /** It has one member, which nobody has chosen, so it grows with the nodes (nodes/sizes.ts). */
  readonly growsWithNodes: boolean;
  /** Of a deleted tenant: `undelete` gives this state back. Null: it is not deleted. */
  readonly stateBefore: Tenant['state'] | null;
  /** Of a deleted tenant: its last report, which `undelete` gives back too. Absent: there is none. */
  readonly usage?: TenantUsage | undefined;
  /** Of a tenant that begins as a copy, until it serves. */
  readonly copy?: Copy | undefined;
  readonly modRevision: bigint;
}

/**
 * The members of the registry look at an unfinished step after this time, which is longer than a
 * request may take, so nobody repeats a step while its request is at it.
 */
export const firstLookMs = 60_000;

/** What the tenant's leader last reported (usage.ts). */
export const usageKey = (name: string) => `usage/${name}`;
export const deletedKey = (id: string) => `deleted/${id}`;
export const retiredKey = (name: string) => `retired/${name}`;

export function parseRecord({ text, modRevision }: Row): TenantRecord {
  const {
    due,
    isResizing = false,
    growsWithNodes = false,
    stateBefore = null,
    usage,
    copy,
    ...said
  } = JSON.parse(text) as Written;
  // Older records lack these fields.
  const { jurisdiction = null, quota_bytes = null, requests_per_second = null } = said;
  const tenant = { ...said, jurisdiction, quota_bytes, requests_per_second };
  return { tenant, due, isResizing, growsWithNodes, stateBefore, usage, copy, modRevision };
}

type Newer = 'jurisdiction' | 'quota_bytes' | 'requests_per_second';
type Written = Omit<Tenant, Newer | 'usage'> &
  Partial<Pick<Tenant, Newer>> &
  Pick<TenantRecord, 'due'> &
  Partial<Pick<TenantRecord, 'isResizing' | 'growsWithNodes' | 'stateBefore' | 'usage' | 'copy'>>;

export function serializeRecord({
  tenant,
  due,
  isResizing,
  growsWithNodes,
  stateBefore,
  usage,
  copy,
}: Omit<TenantRecord, 'modRevision'>): string {
  const marks = {
    ...(isResizing && { isResizing }),
    ...(growsWithNodes && { growsWithNodes }),
    ...(stateBefore && { stateBefore }),
    usage,
    copy,
  };
  return JSON.stringify({ ...tenant, due, ...marks });
}

/** The variables of the deployment as they are for this tenant while its objects are created. */
export function envFor(env: ControlEnv, { size, regions }: Tenant): ControlEnv {
  if (regions.length === 0) return { ...env, MEMBERS: String(size) };
  // All five places are asked when a group is founded, so each needs a region.
  const places = [1, 2, 3, 4, 5].map(
    (place) => `${place}=${regions[(place - 1) % regions.length]}`,
  );
  return { ...env, MEMBERS: String(size), LOCATION_HINTS: places.join(',') };
}
