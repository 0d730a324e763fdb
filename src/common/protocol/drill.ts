/**
 * Identifies the scratch tenants of drills, the only tenants that accept faults without CHAOS. The mark is part
 * of the ID, which the service generates and never changes, so no other tenant can acquire it.
 */
import * as v from 'valibot';
import { slotMax } from '../etcd/peer-urls.ts';
import type { TenantId } from './member.ts';

/** Replaces the first digits of a random ID. The last one is always a 4 in a UUID. */
const mark = 'd111000000000';
const randomDigits = 32 - mark.length;
const idPattern = new RegExp(`^_([a-z]+_)?${mark}[0-9a-f]{${randomDigits}}$`);
const namePattern = new RegExp(`^quorate-drill-[0-9a-f]{${randomDigits}}$`);

export const isScratchId = (id: string) => idPattern.test(id);
/** A name grants nothing. It only shows that the tenant's ID has to be looked up. */
export const isScratchName = (name: string) => namePattern.test(name);
export const scratchNameOf = (id: string) => `quorate-drill-${id.slice(-randomDigits)}`;

export function asScratchId(randomId: TenantId): TenantId {
  return (randomId.slice(0, -32) + mark + randomId.slice(-randomDigits)) as TenantId;
}

/** A scratch tenant is purged after this time, even if its drill was interrupted. */
export const scratchLifetimeMs = 30 * 60_000;
export const cutOffMsMax = 60_000;

/** Cloudflare documents a limit of six calls that wait for their headers. */
export const tenAtOnce = <T>(call: () => Promise<T>) =>
  Promise.all(Array.from({ length: 10 }, call));

/** `send` requests the action `parallel`, and the result says how many such calls were open at once. */
export async function probeParallel(send: () => Promise<DrillResult>): Promise<DrillResult> {
  return { calls: Math.max(...(await tenAtOnce(send)).map(({ calls = 0 }) => calls)) };
}

const between = (min: number, max: number) =>
  v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max));
const member = between(1, slotMax);

export const drillAction = v.variant('action', [
  v.strictObject({ action: v.literal('abort'), member }),
  v.strictObject({ action: v.literal('cut-off'), member, for_ms: between(0, cutOffMsMax) }),
  v.strictObject({ action: v.literal('clock'), member }),
  v.strictObject({ action: v.literal('ping'), member, peer: member }),
  v.strictObject({ action: v.literal('fan-out'), member, peer: member }),
  v.strictObject({ action: v.literal('wake'), member }),
  v.strictObject({ action: v.literal('bucket') }),
  v.strictObject({ action: v.literal('binding') }),
  v.strictObject({ action: v.literal('parallel'), member }),
  v.strictObject({ action: v.literal('subrequests'), member, for_ms: between(0, 30_000) }),
]);
export type DrillAction = v.InferOutput<typeof drillAction>;

export const drillResult = v.strictObject({
  was_cut_off: v.optional(v.boolean()),
  clock_ms: v.optional(v.number()),
  round_trip_ms: v.optional(v.number()),
  wake_ms: v.optional(v.number()),
  write_ms: v.optional(v.number()),
  calls: v.optional(v.number()),
  error: v.optional(v.string()),
});
export type DrillResult = v.InferOutput<typeof drillResult>;

export const scratchSchema = v.strictObject({
  name: v.string(),
  size: v.number(),
  replicas: v.array(v.string()),
  local_reads: v.boolean(),
  platform: v.picklist(['cloudflare', 'cluster', 'process']),
  has_backups: v.boolean(),
});
export type Scratch = v.InferOutput<typeof scratchSchema>;
