/** A group that was restored from a snapshot has one member. These functions add the others. */

import { foundingSlots } from '../../common/protocol/limits.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { sleep, steadyMs } from '../../common/runtime/clock.ts';
import { startDeadline } from '../../group/deadline.ts';
import { groupStatus, newestOf } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { Unfinished } from '../jobs/job.ts';
import { RegistryError } from '../registry.ts';
import { moveGroup, moveWithoutJob } from './group-move.ts';
import { placerOf } from './region-placer.ts';

const stepMs = 30_000;
const waitMs = 15 * 60_000;
const pollMinMs = 250;
const pollMaxMs = 10_000;

/**
 * Sets the target size of a group without a record. Returns the reason if no job will continue the
 * move.
 */
export async function growRestored(
  env: ControlEnv,
  id: TenantId,
  size: number,
): Promise<string | undefined> {
  const context = () => ({ env, deadline: startDeadline(stepMs, steadyMs()) });
  try {
    await moveGroup(context(), id, { size });
    return undefined;
  } catch (error) {
    if (error instanceof Unfinished) return undefined;
    if (!(error instanceof RegistryError)) throw error;
  }
  // A tenant without a record does not depend on the registry.
  try {
    await moveWithoutJob(context(), id, { size, regions: [] });
    return undefined;
  } catch (error) {
    if (error instanceof Unfinished) return error.message;
    throw error;
  }
}

/**
 * Polls while a job adds the members. Returns the voters, which are too few if the wait ended
 * early.
 */
export async function awaitVoters(
  env: ControlEnv,
  id: TenantId,
  size: number,
  isWanted: () => boolean,
): Promise<number[]> {
  for (const startedMs = steadyMs(); ;) {
    const { voters = [foundingSlots[0]] } = newestOf(await groupStatus(env, id)) ?? {};
    const elapsedMs = steadyMs() - startedMs;
    if (voters.length >= size || elapsedMs >= waitMs || !isWanted())
      return voters.toSorted((a, b) => a - b);
    await sleep(Math.min(pollMaxMs, Math.max(pollMinMs, Math.round(elapsedMs / 4))));
  }
}

export const expectedVoters = (env: ControlEnv, id: TenantId, size: number) =>
  placerOf(env).firstVoters(env, id, size);
