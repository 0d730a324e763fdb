/** What members, routers and the application's code know of scheduled calls (src/node-do/scheduled/README.md). */
import type { Planner } from './procedures.ts';

export const callStates = ['waiting', 'running', 'failed', 'held'] as const;
export type CallState = (typeof callStates)[number];

/** Which calls wait for an operator, because they were scheduled in another tenant or deployment. */
export const heldKinds = ['none', 'tasks', 'all'] as const;
export type Held = (typeof heldKinds)[number];

/** Why a tenant's calls need attention. */
export const callProblems = ['failed-calls', 'held-calls', 'overdue-calls'] as const;
export type CallProblem = (typeof callProblems)[number];

/** What a member's status shows of its tenant's calls. */
export interface CallsStatus {
  readonly held: Held;
  readonly problems: readonly CallProblem[];
  /** For how long the oldest call that may run has been due. */
  readonly overdueMs: number;
}

/** The most calls that one transaction can schedule or cancel, and the most that it can read. */
export const callStepsMax = 128;
export const callInputBytesMax = 8 * 1024;

export const functionNamePattern = /^[\w./-]{1,64}$/;
export const callIdPattern = /^[^\p{Cc}\p{Surrogate}]{1,256}$/u;

/** A request of a task's client has this header, with the `depth` of the calls that it schedules. */
export const callDepthHeader = 'kv-call-depth';

/** Describes one attempt. */
export interface Attempt {
  readonly tenant: string;
  readonly id: string;
  /** Starts at 1. */
  readonly attempt: number;
  readonly scheduledAt: Date;
  readonly skippedPeriods: number;
}

export interface TaskAttempt extends Attempt {
  readonly idempotencyKey: string;
  readonly signal: AbortSignal;
  /** No earlier attempt began before this time. 0 if there was none. */
  readonly firstAttemptMs: number;
}

export interface RetryPolicy {
  readonly attempts: number;
  readonly timeoutMs: number;
  /** The name of the procedure that learns of a final failure. */
  readonly onFailure: string | undefined;
}

export interface ListedProcedure extends RetryPolicy {
  readonly isTask: false;
  plannerFor(attempt: Attempt): Planner;
}

export interface ListedTask extends RetryPolicy {
  readonly isTask: true;
  readonly concurrency: number;
  /** `depth` is that of the calls that the task schedules. */
  run(input: string, attempt: TaskAttempt, depth: number): Promise<unknown>;
}

/** A function that the Worker lists in `withProcedures`. */
export type ListedFunction = ListedProcedure | ListedTask;
