/** Keeps a tenant's record accurate when a client changes the group's members directly. */

import { memberStatus } from '../../group/status.ts';
import { placesByRegion } from '../env.ts';
import { regionsByMember, slotRegions } from '../placement.ts';
import { type ControlContext, retryOnConflict, tenantKey } from '../registry.ts';
import { placementForSize, placementOf, type TenantRecord } from '../rows/record.ts';
import { readRecord, writeRecord } from '../rows/records.ts';
import { readGroupMove, withoutGroupMove } from './group-move.ts';
import { voterMoveOf, withoutMove } from './move.ts';

/**
 * Records the voters that a client has set as the desired ones. This cancels a resize, but no other
 * move.
 */
export function recordVoters(
  context: ControlContext,
  name: string,
  id: string,
  voters: readonly number[],
): Promise<void> {
  return retryOnConflict(async () => {
    const record = await readRecord(context, tenantKey(name));
    if (record?.tenant.id !== id) return;
    const move = voterMoveOf(record);
    if (move && move.reason !== 'size') return;
    const next = await withVoters(context, move ? withoutMove(record) : record, voters);
    if (next === record && !record.isResizing && !record.growsWithNodes) return;
    const resize = record.isResizing ? await readGroupMove(context, record.tenant.id) : null;
    const settled = { ...next, isResizing: false, growsWithNodes: false };
    await writeRecord(context, record, settled, resize ? withoutGroupMove(id, resize) : {});
  });
}

/**
 * Returns the record with the size and regions of these voters, or the same record if it already
 * describes them.
 */
export async function withVoters(
  context: ControlContext,
  record: TenantRecord,
  voters: readonly number[],
): Promise<TenantRecord> {
  const { tenant } = record;
  const size = voters.length;
  const regions = await regionsOf(context, record, voters);
  const isSameRegions = regions.join() === tenant.regions.join();
  if (size === tenant.size && isSameRegions) return record;
  const changed = { revision: tenant.revision + 1, updated_at: new Date().toISOString() };
  const keepsPlacement = isSameRegions || !placesByRegion(context.env);
  const placement = keepsPlacement ? record.placement : placementForSize(record, size);
  return { ...record, tenant: { ...tenant, size, regions, ...changed }, placement };
}

const regionsMax = 5;

/** Returns an empty list if the record cannot list the region of each voter. */
async function regionsOf(
  { env }: ControlContext,
  record: TenantRecord,
  voters: readonly number[],
): Promise<string[]> {
  const { id, regions } = record.tenant;
  const listed = regions.slice(0, voters.length);
  if (regions.length === 0 || !placesByRegion(env)) return listed;
  const { foundingRegions } = placementOf(record);
  const knownRegionOf = slotRegions(foundingRegions, { members: [] });
  const others = voters.filter((slot) => knownRegionOf(slot) === null);
  const members = await Promise.all(others.map((slot) => memberStatus(env, id, slot, {})));
  const actual = voters.map(slotRegions(foundingRegions, { members }));
  const expected = regionsByMember(listed, voters.length);
  if (actual.toSorted().join() === expected.toSorted().join()) return listed;
  if (actual.length > regionsMax || !actual.every((region) => region !== null)) return [];
  // The leader's region stays first if it still has a voter.
  return actual.toSorted((a, b) => Number(b === regions[0]) - Number(a === regions[0]));
}
