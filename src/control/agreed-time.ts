/**
 * The time for decisions that delete something, or that set a date for it (consensus rule 21). In a cluster,
 * this node's clock may be wrong, so the registry's leader supplies a time that a majority agrees with.
 */

import { create, fromBinary } from '@bufbuild/protobuf';
import { PingSchema, WallTimeSchema } from '../common/gen/member_pb.js';
import { dateMs, steadyMs } from '../common/runtime/clock.ts';
import { perIsolate } from '../common/runtime/isolate.ts';
import { startDeadline, withTimeout } from '../group/deadline.ts';
import type { ControlEnv } from './env.ts';
import { type ControlContext, registryExists, sendToRegistry } from './registry.ts';

/** Twice the difference that members tolerate between their clocks. */
const toleranceMs = 2_000;
const queryMs = 4_000;
/** Requests wait for a sole voter's comparison, so it turns to the nodes sooner. */
const soleVoterQueryMs = 1_000;
const correctionKeptMs = 3_600_000;

/** The last comparison's result, and this node's time then. */
const last = perIsolate(() => ({ atMs: 0, correctionMs: 0 }));

/** The time for a job's key: this node's, corrected by a recent comparison. Setting the clock far back ends that. */
export function jobTimeMs(): number {
  const ageMs = dateMs() - last().atMs;
  return dateMs() + (ageMs >= 0 && ageMs < correctionKeptMs ? last().correctionMs : 0);
}

/** Prepares `jobTimeMs` for a request. The wait is short, because the request may be to repair the registry. */
export async function compareClock(env: ControlEnv): Promise<void> {
  await correctionOf({ env, deadline: startDeadline(queryMs / 2, steadyMs()) }).catch(() => {});
}

/** Returns this node's time, unless that is wrong. Throws RegistryError if no majority of clocks agrees. */
export async function agreedTime(context: ControlContext): Promise<number> {
  return (await correctionOf(context)) ?? dateMs();
}

/** Throws like `agreedTime`. */
export async function isClockWrong(env: ControlEnv): Promise<boolean> {
  const deadline = startDeadline(queryMs, steadyMs());
  return (await correctionOf({ env, deadline })) !== null;
}

/**
 * While the registry is down, a majority of the nodes that respond decides, including this one. Throws if
 * no other node reports its time, unless there is none, or an operator's recovery has given them up.
 */
export async function isSoleVotersClockWrong(env: ControlEnv, isRecovered: boolean) {
  const byRegistry = await withTimeout(soleVoterQueryMs, () => isClockWrong(env)).catch(() => null);
  if (byRegistry !== null) return byRegistry;
  const sentAt = dateMs();
  const { timesMs = [], unreachable = [] } = (await env.routing.nodes?.ping(env)) ?? {};
  if (timesMs.length === 0 && (isRecovered || unreachable.length === 0)) return false;
  const known = timesMs.filter((timeMs) => timeMs > 0);
  if (known.length === 0) throw new Error('no other node has reported its time');
  return 2 * known.filter((timeMs) => differs(timeMs, sentAt)).length > known.length;
}

function differs(timeMs: number, sentAt: number): boolean {
  return timeMs < sentAt - toleranceMs || timeMs > dateMs() + toleranceMs;
}

async function correctionOf(context: ControlContext): Promise<number | null> {
  const { env } = context;
  if (!env.routing.nodes?.hasOwnClock(env) || !(await registryExists(context))) return null;
  const sentAt = dateMs();
  const op = { case: 'askTime', value: create(PingSchema) } as const;
  const response = await sendToRegistry(context, { kind: 'read', op });
  const timeMs = Number(fromBinary(WallTimeSchema, response).timeMs);
  const isWrong = differs(timeMs, sentAt);
  Object.assign(last(), { atMs: dateMs(), correctionMs: isWrong ? timeMs - dateMs() : 0 });
  return isWrong ? timeMs : null;
}
