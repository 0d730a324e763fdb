/**
 * The time for decisions that delete something, or that set a date for it (consensus rule 21). In a cluster,
 * this node's clock may be wrong, so the registry's leader supplies a time that a majority agrees with.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import { dateMs, steadyMs } from '../api/clock.ts';
import { nodeList } from '../api/cluster/node-list.ts';
import { PingSchema, WallTimeSchema } from '../api/gen/member_pb.js';
import { startDeadline } from '../group/deadline.ts';
import type { ControlEnv } from './env.ts';
import { type ControlContext, registryExists, sendToRegistry } from './registry.ts';

/** Twice the difference that members tolerate between their clocks. */
const toleranceMs = 2_000;
const queryMs = 4_000;

/** Returns this node's time, unless that is wrong. Throws RegistryError if no majority of clocks agrees. */
export async function agreedTime(context: ControlContext): Promise<number> {
  return (await correctionOf(context)) ?? dateMs();
}

/** Throws like `agreedTime`. */
export async function isClockWrong(env: ControlEnv): Promise<boolean> {
  const deadline = startDeadline(queryMs, steadyMs());
  return (await correctionOf({ env, deadline })) !== null;
}

async function correctionOf(context: ControlContext): Promise<number | null> {
  const { env } = context;
  const isCluster = env.SERVING_TIME !== undefined && nodeList(env) !== null;
  if (!isCluster || !(await registryExists(context))) return null;
  const sentAt = dateMs();
  const op = { case: 'askTime', value: create(PingSchema) } as const;
  const response = await sendToRegistry(context, { kind: 'read', op });
  const timeMs = Number(fromBinary(WallTimeSchema, response).timeMs);
  return timeMs < sentAt - toleranceMs || timeMs > dateMs() + toleranceMs ? timeMs : null;
}
