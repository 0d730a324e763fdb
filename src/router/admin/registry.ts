import * as v from 'valibot';
import { regionWarning } from '../../common/placement/location-hints.ts';
import { regions, regionsProblem, size } from '../../common/settings/tenant-settings.ts';
import { placesByRegion } from '../../control/env.ts';
import { moveRegistry, registryPlacement } from '../../control/members/registry-move.ts';
import { groupSize } from '../../group/env.ts';
import { type Call, json } from '../routing/call.ts';
import { Refusal } from '../routing/problems.ts';

export const registryPatch = v.strictObject({ regions, size: v.optional(size) });

export async function serveRegistry(call: Call): Promise<Response> {
  return json(await registryPlacement(call));
}

export async function serveRegistryMove(
  call: Call,
  patch: v.InferOutput<typeof registryPatch>,
): Promise<Response> {
  if (!placesByRegion(call.env))
    throw new Refusal(
      'bad-request',
      'regions: a self-hosted deployment has none; the registry follows when you add or remove nodes',
    );
  const before = await registryPlacement(call);
  const { size = before.size || groupSize(call.env), regions } = patch;
  const problem = regionsProblem(regions, size, null);
  if (problem !== null) throw new Refusal('bad-request', `regions: ${problem}`);
  const after = await moveRegistry(call, before, { size, regions });
  const warning = regionWarning(regions);
  return json({ ...after, ...(warning && { warning }) }, {}, after.move ? 202 : 200);
}
