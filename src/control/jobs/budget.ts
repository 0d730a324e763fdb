/** The time that a job's step may use. The runner sets each step's deadline (runner.ts). */

import { defaultRequestTimeoutMs } from '../../common/protocol/limits.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { remainingMs, startDeadline } from '../../group/deadline.ts';
import type { ControlContext } from '../registry.ts';

/** No new work starts in the last seconds of a step, which are left for recording its progress. */
export const reserveMs = 5_000;
/** The runner starts no step with less time. */
export const stepMsMin = 2 * reserveMs;
/** The limit for one call to the registry, a tenant or a backup destination, including its retries. */
export const callMs = 10_000;

/** Whether the step may start another piece of work. */
export const hasTime = ({ deadline }: ControlContext) => remainingMs(deadline) > reserveMs;

/** Work that has started is finished and recorded even if the step's time is over. */
export const withOwnDeadline = <Context extends ControlContext>(context: Context): Context => ({
  ...context,
  deadline: startDeadline(callMs, steadyMs()),
});

export const withMoreTime = (context: ControlContext, ms: number): ControlContext => ({
  ...context,
  deadline: { ...context.deadline, atMs: context.deadline.atMs + ms },
});

/** For a scan, whose duration grows with the number of tenants. */
export const withDeadlinePerCall = (context: ControlContext, ms = callMs): ControlContext => ({
  ...context,
  get deadline() {
    return startDeadline(ms, steadyMs());
  },
});

/** For a call to a group that may be down. It leaves at least half of the time for what follows. */
export const withPartOfDeadline = (context: ControlContext): ControlContext => ({
  ...context,
  deadline: startDeadline(
    Math.max(1, Math.min(defaultRequestTimeoutMs, Math.floor(remainingMs(context.deadline) / 2))),
    steadyMs(),
  ),
});
