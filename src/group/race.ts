/**
 * Locates a router that does not know its region, such as that of an RPC call, which has no `cf`. It calls all
 * members at once, and the first to respond counts as the nearest (src/group/README.md).
 */

import { memberPaths, type TenantId } from '../common/protocol/member.ts';
import { sleep, steadyMs } from '../common/runtime/clock.ts';
import { type Deadline, remainingMs, withTimeout } from './deadline.ts';
import type { GroupEnv } from './env.ts';
import { groupOf, type Race } from './group.ts';
import { knownSlots, layoutOf } from './layout.ts';
import { memberStub } from './post.ts';

const timeoutMs = 300;
/** A winner that is slower than this may have won only because a nearer member was waking up. */
const sameRegionMs = 20;
const validForReads = { doubtful: 2, confirmed: 1_000 };

/** Call this before each read at the nearest member. Returns null if no race is due. */
export function raceIfDue(env: GroupEnv, tenant: TenantId, deadline: Deadline) {
  if (env.routerRegion !== undefined || !env.routing.hasRegions(env)) return null;
  const group = groupOf(tenant);
  const { race } = layoutOf(group);
  const slots = knownSlots(group);
  if (!slots.every((slot) => race.slots.includes(slot))) race.readsLeft = 0;
  if (race.readsLeft-- > 0 || remainingMs(deadline) < 2 * timeoutMs) return null;
  return race.shareInTick(() => run(env, tenant, race, slots));
}

async function run(env: GroupEnv, tenant: TenantId, race: Race, slots: readonly number[]) {
  // Another request's race may never finish, because that request can be canceled.
  const untilMs = Math.min(race.startedMs, steadyMs()) + sameRegionMs;
  while (race.readsLeft <= 0 && steadyMs() < untilMs) await sleep(2);
  if (race.readsLeft > 0) return;
  const startedMs = steadyMs();
  race.startedMs = startedMs;
  const losers = new AbortController();
  const calls = slots.map(async (slot) => {
    await memberStub(env, tenant, slot).fetch(memberPaths.nothing, { signal: losers.signal });
    return slot;
  });
  const winner = await withTimeout(timeoutMs, () => Promise.any(calls)).catch(() => null);
  // An invocation can wait for only six responses at a time.
  losers.abort();
  if (race.readsLeft > 0) return;
  const isFast = steadyMs() - startedMs <= sameRegionMs;
  // Calls that all fail at once show only that this request has no subrequests left.
  if (winner === null && isFast) return;
  race.readsLeft = validForReads[isFast || winner === race.winner ? 'confirmed' : 'doubtful'];
  race.slots = slots;
  race.winner = winner;
}
