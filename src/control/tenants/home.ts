/**
 * Keeps a restored or emptied tenant where its voters were. A tenant without `regions` was created near its
 * first request, so only its members and their reports know that place.
 */

import { regionOfSlot, slotsInRegion } from '../../common/placement/location-hints.ts';
import { hintsOfSlot } from '../../common/placement/spread.ts';
import { foundingSlots } from '../../common/protocol/limits.ts';
import { defaultTenant, type TenantId } from '../../common/protocol/member.ts';
import { type TenantUsage, votersOf } from '../../common/reports/usage.ts';
import { configOf, withConfig } from '../../common/settings/config.ts';
import { groupStatus, memberStatus, newestOf } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { slotRegions } from '../placement.ts';
import { type ControlContext, implicitKey, readFirstOf } from '../registry.ts';
import { placementOf, type TenantRecord, usageKey } from '../rows/record.ts';
import { lastReport } from '../rows/reports.ts';

function mayChooseRegions(env: ControlEnv): boolean {
  const { locationHints, hasDefaultHints } = configOf(env);
  return env.routing.hasRegions(env) && (hasDefaultHints || !locationHints);
}

/**
 * Returns an env whose location hints are the voters' regions. A tenant's own regions (`envFor`) and its
 * jurisdiction (`hintsOfSlot`) override these hints.
 */
function envWithVoters(
  env: ControlEnv,
  voters: readonly number[],
  regionOf: (slot: number) => string | null | undefined,
): ControlEnv {
  const regions = voters.toSorted((a, b) => a - b).flatMap((slot) => regionOf(slot) ?? []);
  if (regions.length === 0) return env;
  // Slot 1 was created nearest to the customer, so its region comes first if any voter is still there.
  const first = regions.splice(Math.max(0, regions.indexOf(regionOf(1) ?? '')), 1);
  const locationHints = [...first, ...regions].map((region, at) => `${at + 1}=${region}`).join();
  return withConfig(env, { locationHints, hasDefaultHints: true });
}

/** Returns an env whose location hints are the regions of the voters in a usage report. */
export function envAtReportedHome(env: ControlEnv, usage: TenantUsage | undefined): ControlEnv {
  if (!usage || !mayChooseRegions(env)) return env;
  return envWithVoters(env, votersOf(usage), (slot) => regionOfSlot(slot) ?? usage.regions?.[slot]);
}

/**
 * A new group needs all of its founding slots, and an object never moves. So the returned function first tries a spare
 * slot in each region of `home`, and returns `env` if one is down. It checks each region once.
 */
export function unlessDown(
  env: ControlEnv,
): (home: ControlEnv, id: TenantId) => Promise<ControlEnv> {
  const checks = new Map<string, Promise<boolean>>();
  const check = async (region: string) => {
    const [slot = 0] = slotsInRegion(region);
    for (let attempt = 0; attempt < 3; attempt += 1)
      if (!('error' in (await memberStatus(env, defaultTenant, slot, {})))) return true;
    console.error(`the region ${region} is unreachable, so its tenants are placed like new ones`);
    return false;
  };
  return async (home, id) => {
    if (home === env) return env;
    const list = configOf(home).locationHints;
    const regions = foundingSlots.flatMap((slot) => hintsOfSlot(list, id, slot).hint ?? []);
    for (const region of regions) if (!checks.has(region)) checks.set(region, check(region));
    const areUp = await Promise.all(regions.map((region) => checks.get(region)));
    return areUp.every(Boolean) ? home : env;
  };
}

/** Returns an env whose location hints are the regions of a running tenant. Throws RegistryError. */
export async function envAtHome(context: ControlContext, record: TenantRecord) {
  const { env } = context;
  const { id, name, regions } = record.tenant;
  if (regions.length > 0 || !mayChooseRegions(env)) return env;
  const [status, report] = await Promise.all([
    groupStatus(env, id),
    readFirstOf(context, [usageKey(name), implicitKey(name)]).then(lastReport),
  ]);
  const { voters = [], revision = 0, authEnabled } = newestOf(status) ?? {};
  // Any read may have created an empty group without a record, so its location is not worth keeping.
  if (record.modRevision === 0n && revision <= 1 && !authEnabled) return env;
  const regionOf = slotRegions(placementOf(record).foundingRegions, status);
  const reported = report?.id === id ? report.regions : undefined;
  const home = envWithVoters(env, voters, (slot) => regionOf(slot) ?? reported?.[slot]);
  return unlessDown(env)(home, id);
}
