/**
 * Reads the registry at a member near this router, so that a new router instance need not reach the registry's
 * leader before its first read (src/group/README.md). The rows may be outdated. Each function returns null
 * if there is no such member or it cannot serve the read, and none creates the registry.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import { RangeRequestSchema, RangeResponseSchema } from '../common/gen/rpc_pb.js';
import { replicaSlots } from '../common/placement/location-hints.ts';
import { foundingSlots } from '../common/protocol/limits.ts';
import { memberPaths, systemTenant } from '../common/protocol/member.ts';
import { steadyMs } from '../common/runtime/clock.ts';
import { operator } from '../group/credentials.ts';
import { type Deadline, remainingMs, startDeadline } from '../group/deadline.ts';
import { groupSize } from '../group/env.ts';
import { groupOf, unresponsiveAfterMs } from '../group/group.ts';
import { layoutOf } from '../group/layout.ts';
import { sendToMember } from '../group/nearby-reads.ts';
import { nearestMember } from '../group/nearest.ts';
import { raceIfDue } from '../group/race.ts';
import { type ControlEnv, registryReplicas } from './env.ts';
import { type Row, rowOf } from './registry.ts';

const encoder = new TextEncoder();

export interface NearbyRows {
  readonly rows: readonly Row[];
  /** The rows include every write that was acknowledged before this time, by `steadyMs`. */
  readonly freshAtMs: number;
}

export function hasNearbyRegistry(env: ControlEnv): boolean {
  return env.routing.hasRegions(env) && registryReplicas(env).length > 0;
}

/** Reads one row, with no bound on its staleness. */
export async function readNearbyRow(env: ControlEnv, key: string): Promise<Row | null> {
  return (await readNearbyRows(env, { from: key, end: '', limit: 1 }, null))?.rows[0] ?? null;
}

interface Range {
  readonly from: string;
  readonly end: string;
  readonly limit: number;
}

/** Rows that are at most `maxStalenessMs` old. With 0, the read is linearizable. Null sets no bound. */
export async function readNearbyRows(
  env: ControlEnv,
  { from, end, limit }: Range,
  maxStalenessMs: number | null,
): Promise<NearbyRows | null> {
  if (!hasNearbyRegistry(env)) return null;
  const serializable = maxStalenessMs !== 0;
  const [key, rangeEnd] = [encoder.encode(from), encoder.encode(end)];
  const value = create(RangeRequestSchema, { key, rangeEnd, limit: BigInt(limit), serializable });
  const startedMs = steadyMs();
  const deadline = startDeadline(unresponsiveAfterMs, startedMs);
  const request = {
    env,
    tenant: systemTenant,
    credentials: operator,
    deadline,
    via: 'nearest' as const,
    kind: serializable ? ('serializable' as const) : ('read' as const),
    op: { case: 'range', value } as const,
    freshness: { maxStalenessMs: maxStalenessMs || null, minRevision: null },
  };
  // A replica that has been replaced names the current members, so the second attempt finds its successor.
  for (let attempt = 0; attempt < 2 && remainingMs(deadline) > 0; attempt++) {
    const slot = await nearestSlot(env, deadline);
    if (slot === null) return null;
    const group = groupOf(systemTenant);
    // An ordinary read at the first slot would create the registry if there is none.
    const mayFound = slot === foundingSlots[0] && group.hint === null;
    const path = mayFound ? memberPaths.ifFounded : memberPaths.client;
    const reply = await sendToMember({ ...request, path }, group, slot, remainingMs(deadline));
    if (reply === 'use-leader') continue;
    if (!reply.ok) return null;
    const ageMs = serializable
      ? Number(reply.servedBy?.stalenessMs ?? Number.POSITIVE_INFINITY)
      : 0;
    const rows = fromBinary(RangeResponseSchema, reply.response).kvs.map(rowOf);
    return { rows, freshAtMs: startedMs - ageMs };
  }
  return null;
}

async function nearestSlot(env: ControlEnv, deadline: Deadline): Promise<number | null> {
  const layout = layoutOf(groupOf(systemTenant));
  if (layout.slots.length === 0) {
    const replicas = registryReplicas(env).flatMap((region) => replicaSlots(region).slice(0, 1));
    layout.slots = [...foundingSlots.slice(0, groupSize(env)), ...replicas];
  }
  await raceIfDue(env, systemTenant, deadline);
  const choice = nearestMember(env, systemTenant);
  return choice?.isLocated ? choice.slot : null;
}
