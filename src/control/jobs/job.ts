/**
 * The contract between the job runner (../runner.ts) and each kind of background work.
 *
 * A job is a registry key, `due/{time}/{id}`, so the first of these keys tells the registry's members
 * when to wake. A request writes the desired state and its job in one transaction.
 */

import * as v from 'valibot';
import type { jobKinds } from '../../common/protocol/responses/admin.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { InvalidRow, parseRow } from '../parse-row.ts';
import type { ControlContext, RegistryChange, Row } from '../registry.ts';

export type JobKind = (typeof jobKinds)[number];

export interface JobName {
  readonly key: string;
  readonly dueMs: number;
  /** The part of the key that stays when the job is rescheduled. */
  readonly id: string;
  readonly kind: JobKind;
  /** The id of a tenant, or the key that expires. Empty for jobs of the whole deployment. */
  readonly subject: string;
}

export interface Job extends JobName {
  /** The job's state: its owner's row if it has an owner, or else the job's own. */
  readonly state: Row;
  /** How many steps in a row have failed. */
  readonly failures: number;
}

export interface Reconciler {
  /** The job is claimed before each step, because two steps at once would do harm. */
  readonly isExclusive?: true;
  /**
   * Jobs with the same id do the same work, so a member runs one step at a time, and jobs in the same
   * state share its outcome. Do not combine this with `isExclusive`, whose claim changes the job's key.
   */
  readonly sharesSteps?: true;
  /**
   * The keys at which the job's owner may be: a JSON object whose field `due` holds the job's key. The
   * runner keeps that field current, and drops a job that its owner does not name.
   */
  ownerKeys?(job: JobName, value: string): readonly string[];
  /** One bounded step. It may run twice, and may be cut off anywhere. An exception counts as `retry`. */
  reconcile(context: ControlContext, job: Job): Promise<JobOutcome>;
}

/** `state` replaces the text of the job's state. `writes` are committed together with the outcome. */
export type JobOutcome = {
  readonly writes?: Pick<RegistryChange, 'put' | 'drop'>;
  /** Rows that the outcome depends on. If one of them has changed by its commit, the step is repeated instead. */
  readonly unchanged?: RegistryChange['unchanged'];
} & (
  | { readonly status: 'done' }
  | {
      readonly status: 'continue';
      readonly atMs: number;
      readonly state?: string;
      /** The last error still applies, and the next retry continues the backoff. */
      readonly keepsError?: boolean;
    }
  | {
      readonly status: 'retry';
      readonly error: string;
      readonly state?: string;
      /** Postpones the retry beyond the backoff, as `Retry-After` does. */
      readonly notBeforeMs?: number;
      /** Replaces the backoff, for work that an operator is waiting for. */
      readonly pauseMs?: number;
    }
  /** The job is abandoned. Its error is listed for a week. */
  | { readonly status: 'failed'; readonly error: string }
);

/** A step could not be completed yet. Its job repeats it. */
export class Unfinished extends Error {
  override readonly name: string = 'Unfinished';
}

/**
 * A step has stored its progress and run out of time. That is not a failure, so its job continues
 * at once.
 */
export class Paused extends Unfinished {
  override readonly name = 'Paused';
}

/** The last error of a job. */
export interface JobFailure {
  readonly error: string;
  readonly count: number;
  readonly sinceMs: number;
  readonly isFinal?: true;
}

const failureSchema: v.GenericSchema<JobFailure> = v.object({
  error: v.string(),
  count: v.number(),
  sinceMs: v.number(),
  isFinal: v.exactOptional(v.literal(true)),
});

/** An invalid row still means that the job has failed, and becomes the error. */
export function parseFailure(row: Row): JobFailure {
  try {
    return parseRow(failureSchema, row);
  } catch (error) {
    if (!(error instanceof InvalidRow)) throw error;
    return { error: error.message, count: 1, sinceMs: dateMs() };
  }
}

export const duePrefix = 'due/';
export const failurePrefix = 'failures/';

/** Timestamps have 13 digits until the year 2286, so the keys sort chronologically. */
export const dueKey = (atMs: number, id: string) => `${duePrefix}${atMs}/${id}`;

/** The error has a key of its own, because the value of the job's key belongs to the job. */
export const failureKey = (due: string) => failurePrefix + due.slice(duePrefix.length);

/** The ids of each kind. A tenant's job has the tenant's id, which contains neither `*` nor `/`. */
export const jobIds = {
  rebalance: '*nodes',
  backups: '*backups',
  restore: '*restore',
  recheck: '*recheck',
  alert: (tenantId: string) => `alert/${tenantId}`,
  replacement: (tenantId: string) => `replace/${tenantId}`,
  move: (tenantId: string) => `move/${tenantId}`,
  drill: (tenantId: string) => `drill/${tenantId}`,
  erasure: (origin: string) => `erase/${origin}`,
  /** Only keys below `used/` and `failures/` expire. */
  expiry: (key: string) => key,
} as const;

const idPatterns: readonly (readonly [JobKind, RegExp])[] = [
  ['tenant', /^([a-z0-9_-]+)$/],
  ['rebalance', /^\*nodes$/],
  ['backups', /^\*backups$/],
  ['restore', /^\*restore$/],
  ['recheck', /^\*recheck$/],
  ['alert', /^alert\/(.+)$/],
  ['replacement', /^replace\/(.+)$/],
  ['move', /^move\/(.+)$/],
  ['drill', /^drill\/(.+)$/],
  ['erasure', /^erase\/(.+)$/],
  ['expiry', /^((?:used|failures)\/.+)$/],
];

/** Takes the key of a job or of its failure. */
export function parseJobKey(key: string): JobName {
  const [, time = '', ...rest] = key.split('/');
  const [dueMs, id] = [Number(time), rest.join('/')];
  for (const [kind, pattern] of idPatterns) {
    const match = pattern.exec(id);
    if (match) return { key, dueMs, id, kind, subject: match[1] ?? '' };
  }
  return { key, dueMs, id, kind: 'unknown', subject: id };
}

const backoffMinMs = 60_000;
const backoffMaxMs = 3_600_000;

/** Returns the delay after this many consecutive failures: a minute, doubling up to an hour. */
export function backoffMs(failures: number): number {
  return Math.min(backoffMaxMs, backoffMinMs * 2 ** (failures - 1));
}
