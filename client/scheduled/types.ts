/** The public types of scheduled calls. */
import type { Duration } from '../util/time.ts';

/** A procedure or a task, which `tx.schedule` can call with this input. */
export interface Schedulable<Input = never> {
  /** Only the compiler uses this property. It is optional, so that a fake or a wrapper can have a procedure's type. */
  readonly '~input'?: (input: Input) => void;
}

/** Describes the attempt of a scheduled call. */
export interface CallContext {
  /** The tenant's name. */
  readonly tenant: string;
  /** The call's ID. */
  readonly id: string;
  /** The number of this attempt, starting at 1. */
  readonly attempt: number;
  /** The time for which the call, or its current period, was scheduled. */
  readonly scheduledAt: Date;
  /** How many periods of a repeating call were left out before this one, because they had passed. Usually 0. */
  readonly skippedPeriods: number;
}

/** The input of an `onFailure` procedure. */
export interface FailedCall<Input> {
  /** The name of the procedure or task whose call has failed. */
  readonly function: string;
  /** The ID of that call. */
  readonly id: string;
  /** The time for which it, or its failed period, was scheduled, in milliseconds since the epoch. */
  readonly scheduledAtMs: number;
  /** The input of that call. */
  readonly input: Input;
  /** How many attempts it has had. */
  readonly attempts: number;
  /** The error of its last attempt, as a string. */
  readonly error: string;
}

/** How the scheduled calls of a procedure or task are retried. */
export interface RetryOptions<Input> {
  /** After this many failed attempts, the call is set aside. Default: 9, which take about 18 hours. */
  readonly attempts?: number;
  /** The time limit of one attempt, from `1s` to `5m`. Default: `30s`. */
  readonly timeout?: Duration;
  /** The commit that sets a call aside also schedules this procedure. */
  readonly onFailure?: Schedulable<FailedCall<Input>> &
    ((db: { readonly transaction: never }, input: FailedCall<Input>) => Promise<unknown>);
}

/** How the scheduled calls of a task run. */
export interface TaskOptions<Input> extends RetryOptions<Input> {
  /** How many of the task's calls each tenant runs at once, from 1 to 128. Default: 3. */
  readonly concurrency?: number;
}

/** When a call runs. Without `after`, `at` and `every`, it runs at once. */
export type ScheduleOptions = {
  /** The call replaces any other with the same function and ID. Default: a random ID. */
  readonly id?: string | number;
  /** Repeats the call until it is canceled. It needs an `id`. Without `after` or `at`, the first run follows one period. */
  readonly every?: Duration;
  /** With `keep`, a call with this ID stays as it is if it repeats, or has yet to run. Default: `replace`. */
  readonly ifExists?: 'replace' | 'keep';
} & (
  | {
      /** The time from the commit to the call. A negative one means at once. */
      readonly after?: Duration;
      readonly at?: never;
    }
  | {
      /** A `Date`, a `Temporal.Instant`, a `Temporal.ZonedDateTime`, or milliseconds since the epoch. */
      readonly at?: Date | { readonly epochMilliseconds: number } | number;
      readonly after?: never;
    }
);

/** A call that has been scheduled, and has neither succeeded nor been canceled. */
export interface ScheduledCall<Input = unknown> {
  /** The name of the procedure or task. */
  readonly function: string;
  /** The ID that it was scheduled with, as a string. */
  readonly id: string;
  /** Whether the function is a procedure or a task. */
  readonly kind: 'procedure' | 'task';
  /** A `failed` call has had its last attempt. A `held` call is in a copy of its tenant, and waits for `resume`. */
  readonly state: 'waiting' | 'running' | 'failed' | 'held';
  /** The input that it was scheduled with. */
  readonly input: Input;
  /** The time for which the call, or its current period, is scheduled. For a `failed` call, it is that of the failure. */
  readonly scheduledAt: Date;
  /** When its next attempt is due, or null if it is set aside. */
  readonly nextAttemptAt: Date | null;
  /** The period in milliseconds, or null if the call does not repeat. */
  readonly everyMs: number | null;
  /** How many attempts have failed. */
  readonly attempts: number;
  /** The error of the last failed attempt, or null. For a `failed` call, it is that of the failure. */
  readonly error: string | null;
}
