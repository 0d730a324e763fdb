/** A tenant, as the admin API returns it and the registry stores it. */

import * as v from 'valibot';
import { recordSettings, wholeNumber } from '../../settings/tenant-settings.ts';
import type { TenantId } from '../member.ts';
import { callProblems } from '../scheduled.ts';

export const tenantStates = ['creating', 'active', 'suspended', 'deleted', 'purging'] as const;

/** Why a tenant needs attention (control/usage/attention.ts). */
export const attentionReasons = [
  ...(['unfinished', 'corrupt', 'full', 'nearly-full', 'silent-member'] as const),
  ...(['no-leader', 'limited', 'unsaved', 'members', 'token-expiring', 'region-risk'] as const),
  ...callProblems,
];

/** Why a tenant would not survive the loss of a region (group/region-risk.ts). */
export const regionRiskSchema = v.strictObject({
  reason: v.picklist([
    'shared-region',
    'unknown-region',
    'one-member',
    'one-region',
    'jurisdiction',
  ]),
  detail: v.string(),
  /** The command that spreads the voters. Absent if the limit follows from the operator's choice. */
  command: v.optional(v.string()),
});
export type RegionRisk = v.InferOutput<typeof regionRiskSchema>;

/** The registry alone decides which id a tenant has. */
export const tenantId = v.string() as v.GenericSchema<string> as v.GenericSchema<TenantId>;

/** The progress of a change of members (control/members/loop.ts). */
export const moveSchema = v.strictObject({
  reason: v.picklist(['regions', 'size', 'replacement', 'replicas']),
  phase: v.picklist(['starting', 'copying', 'switching', 'cleaning']),
  /** The regions before and after the move. */
  from: v.array(v.string()),
  to: v.array(v.string()),
  joining: v.array(wholeNumber),
  leaving: v.array(wholeNumber),
  /** The bytes copied by the new member that is furthest behind. */
  copied_bytes: wholeNumber,
  total_bytes: wholeNumber,
  started_at: v.string(),
  progressed_at: v.string(),
});
export type Move = v.InferOutput<typeof moveSchema>;

export const originEntries = {
  id: tenantId,
  is_first: v.boolean(),
  /** The tenant may have been restored with the data of an earlier tenant with its name (control/erasure/erase.ts). */
  may_be_copy: v.optional(v.literal(true)),
};

export const replacedEntries = {
  id: tenantId,
  revision: wholeNumber,
  was_empty: v.boolean(),
  /** The first revision of the successor, if that is an emptied tenant (control/tenants/floor.ts). */
  floor: v.optional(wholeNumber),
};

export const tenantSchema = v.strictObject({
  name: v.string(),
  /** Part of the names of the tenant's objects. It is never reused. */
  id: tenantId,
  /** Increases with each change of the desired state. */
  revision: wholeNumber,
  state: v.picklist(tenantStates),
  ...recordSettings.entries,
  /** Applies unless `history` or the deployment's retention is set (control/tenants/history.ts). */
  default_history: v.optional(v.literal('fit')),
  /**
   * The size of 1 is a default and not an operator's choice, so the tenant grows when nodes are
   * added. Responses to changes omit this field.
   */
  grows_with_nodes: v.optional(v.literal(true)),
  /** Nobody has registered the tenant. Its record only follows from its leader's reports. */
  implicit: v.optional(v.literal(true)),
  /** Present until the members match `size`, `regions` and `replicas`. */
  move: v.optional(moveSchema),
  /** A warning about the regions, history or missing members, or why a request could not turn on local reads. Lists omit it. */
  warning: v.optional(v.string()),
  /** The members' slots and the storage in use, from the leader's last report. */
  members: v.optional(v.array(wholeNumber)),
  /** The regions that hold a copy of the data, from the same report. Unlike `regions`, it is not a setting. */
  member_regions: v.optional(v.array(v.string())),
  usage: v.optional(
    v.strictObject({ bytes: wholeNumber, revision: wholeNumber, reported_at: v.string() }),
  ),
  /** Why the tenant needs attention. Responses to changes omit it. */
  attention: v.optional(v.array(v.picklist(attentionReasons))),
  /** Responses to changes omit it. */
  region_risk: v.optional(regionRiskSchema),
  /** Present with the reason `token-expiring`. */
  expiring_tokens: v.optional(
    v.array(
      v.strictObject({
        id: v.string(),
        name: v.string(),
        expires_at: v.string(),
        last_used_at: v.string(),
      }),
    ),
  ),
  created_at: v.string(),
  /** The time of the last change, if there was one. */
  updated_at: v.optional(v.string()),
  deleted_at: v.optional(v.string()),
  /** The tenant can be undeleted until then. */
  purge_at: v.optional(v.string()),
  /** The tenant that this one has replaced, with its last revision. */
  replaced: v.optional(v.strictObject(replacedEntries)),
  /** The ID of the tenant that has replaced this deleted one. */
  replaced_by: v.optional(tenantId),
  /** Read it with `originOf`. */
  origin: v.optional(v.strictObject(originEntries)),
});
export type Tenant = v.InferOutput<typeof tenantSchema>;

export type AttentionReason = (typeof attentionReasons)[number];
