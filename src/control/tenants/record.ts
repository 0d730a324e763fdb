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
import { maxQuotaBytes } from '../../api/limits.ts';
import { isLocationHint, warningOf } from '../../api/location-hints.ts';
import { type TenantId, tenantPattern, tenantRule } from '../../api/member.ts';
import type { TenantUsage } from '../../api/usage.ts';
import type { RouterEnv } from '../../router/env.ts';
import { percentDecode, utf8Text } from '../../router/http/query.ts';
import type { Row } from '../registry.ts';
import type { SizedRecord } from '../nodes/sizes.ts';
import { json } from '../../router/rest/call.ts';
import { etag } from '../../router/rest/preconditions.ts';
import { Refusal } from '../../router/rest/problems.ts';

export const labelsMax = 32;
const sizes = [1, 3, 5] as const;

const region = v.pipe(
  v.string(),
  v.check(isLocationHint, 'must be a location hint of Cloudflare, such as weur or enam'),
);
const labelName = v.pipe(
  v.string(),
  v.regex(/^[A-Za-z0-9._/-]{1,63}$/, 'a label has 1 to 63 letters, digits and any of . _ / -'),
);
const labelValue = v.pipe(v.string(), v.maxLength(255));
const labels = v.pipe(
  labelsOf(labelValue),
  v.check((all) => Object.keys(all).length <= labelsMax, `has more than ${labelsMax} labels`),
);

/**
 * Describes itself as `v.record` does. But that one takes a list, too, and drops the names that
 * objects inherit, such as `constructor`.
 */
function labelsOf<const Value extends v.GenericSchema<unknown, string | null>>(value: Value) {
  const record = v.record(labelName, value);
  const checked = v.pipe(
    v.custom<v.InferOutput<typeof record>>(
      (given) => typeof given === 'object' && given !== null && !Array.isArray(given),
      'must be an object',
    ),
    v.rawCheck(({ dataset, addIssue }) => {
      if (!dataset.typed) return;
      const input = dataset.value;
      for (const [key, given] of Object.entries(input)) {
        const { issues } = v.safeParse(v.tuple([labelName, value]), [key, given]);
        const path = [{ type: 'object', origin: 'value', input, key, value: given }] as const;
        if (issues) addIssue({ message: issues[0].message, path: [...path] });
      }
    }),
  );
  return { ...record, '~run': checked['~run'] } as typeof record;
}

/** An empty tenant has some 100 kB, and a smaller quota would refuse each write. */
const quotaBytesMin = 1024 * 1024;
const requestsPerSecondMax = 1_000_000;
const within = (minimum: number, maximum: number) => {
  const rule = `must be a whole number from ${minimum} to ${maximum}, or null`;
  const isWithin = (given: number) =>
    Number.isInteger(given) && given >= minimum && given <= maximum;
  return v.optional(v.nullable(v.pipe(v.number(rule), v.check(isWithin, rule))));
};
const size = v.picklist(sizes, 'must be 1, 3 or 5');
/** Null: none of its own. */
const limits = {
  quota_bytes: within(quotaBytesMin, maxQuotaBytes),
  requests_per_second: within(1, requestsPerSecondMax),
};

const jurisdictionNames = Object.keys(jurisdictions) as Jurisdiction[];

/** What PUT /admin/tenants/{name} takes. */
export const tenantBody = v.optional(
  v.strictObject({
    size: v.optional(size),
    regions: v.optional(v.pipe(v.array(region), v.minLength(1), v.maxLength(5))),
    jurisdiction: v.optional(v.picklist(jurisdictionNames, 'must be eu, us or fedramp')),
    labels: v.optional(labels, {}),
    ...limits,
    /** The tenant has data already, of a time when the registry did not know it, and keeps them. */
    adopt: v.optional(v.boolean(), false),
  }),
  {},
);
export type TenantBody = v.InferOutput<typeof tenantBody>;

/** What `clone` takes. */
export const cloneBody = v.strictObject({
  as: v.string(),
  at: v.optional(v.union([v.string(), v.number()])),
  labels: v.optional(labels, {}),
});
export type CloneBody = v.InferOutput<typeof cloneBody>;

/** What PATCH takes: a merge patch (RFC 7396), so a null deletes. */
export const tenantPatch = v.strictObject({
  size: v.optional(size),
  labels: v.optional(v.nullable(labelsOf(v.nullable(labelValue)))),
  ...limits,
  state: v.optional(v.picklist(['active', 'suspended'], 'must be active or suspended')),
});
export type TenantPatch = v.InferOutput<typeof tenantPatch>;

const whole = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

export const tenantStates = ['creating', 'active', 'suspended', 'deleted', 'purging'] as const;

/** Why a tenant needs somebody (attention.ts). */
export const attentionReasons = [
  ...(['unfinished', 'corrupt', 'full', 'nearly-full', 'silent-member'] as const),
  ...(['no-leader', 'limited', 'unsaved', 'members'] as const),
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
export interface Kept {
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

export function keptOf({ text, modRevision }: Row): Kept {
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
  Pick<Kept, 'due'> &
  Partial<Pick<Kept, 'isResizing' | 'growsWithNodes' | 'stateBefore' | 'usage' | 'copy'>>;

export function textOf({
  tenant,
  due,
  isResizing,
  growsWithNodes,
  stateBefore,
  usage,
  copy,
}: Omit<Kept, 'modRevision'>): string {
  const marks = {
    ...(isResizing && { isResizing }),
    ...(growsWithNodes && { growsWithNodes }),
    ...(stateBefore && { stateBefore }),
    usage,
    copy,
  };
  const record = { ...tenant, due, ...marks };
  return JSON.stringify(record satisfies SizedRecord);
}

/** The record as an answer. */
export function shown(tenant: Tenant, status = 200): Response {
  const warning = warningOf(tenant.regions);
  const told = warning === null ? tenant : { ...tenant, warning };
  return json(told, { 'cache-control': 'no-store', etag: etag(tenant.revision) }, status);
}

/** What `undelete` takes. */
export const undeleteBody = v.strictObject({
  id: v.pipe(v.string(), v.regex(/^[a-z0-9_-]{1,63}$/, 'must be the id of a deleted tenant')),
});
export type UndeleteBody = v.InferOutput<typeof undeleteBody>;

/** Throws Refusal for what is no name of a tenant. `raw`: as it stands in the path. */
export function tenantNameOf(raw: string): string {
  const bytes = percentDecode(raw, false);
  const name = bytes === null ? null : utf8Text(bytes);
  if (name !== null && tenantPattern.test(name)) return name;
  const shown = JSON.stringify((name ?? raw).slice(0, 80));
  throw new Refusal('bad-request', `${shown} is no name of a tenant: ${tenantRule}`);
}

/** The variables of the deployment as they are for this tenant while its objects are created. */
export function envFor(env: RouterEnv, { size, regions }: Tenant): RouterEnv {
  if (regions.length === 0) return { ...env, MEMBERS: String(size) };
  // All five places are asked when a group is founded, so each needs a region.
  const places = [1, 2, 3, 4, 5].map(
    (place) => `${place}=${regions[(place - 1) % regions.length]}`,
  );
  return { ...env, MEMBERS: String(size), LOCATION_HINTS: places.join(',') };
}
