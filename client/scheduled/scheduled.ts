/** `db.scheduled`: reads and repairs a tenant's scheduled calls. Only a transaction can add one. */

import { readOptions } from '../read-options.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { asWrite, type CallOptions, type Calls } from '../transport/calls.ts';
import { callIdOf, definitionOf } from './definition.ts';
import type { Schedulable, ScheduledCall } from './types.ts';
import { callOf, readCall, readPage } from './wire.ts';

export interface ScheduledListOptions extends CallOptions {
  /** Lists only the calls of this procedure or task, which can also be given by its name. */
  readonly function?: Schedulable | string;
  /** With true, lists only the calls that have failed for good. */
  readonly failed?: boolean | undefined;
  /** With true, lists only the calls that have an error, including those that are still being retried. */
  readonly failing?: boolean | undefined;
}

const listRules = {
  function: rule.guard(rule.anything),
  failed: rule.boolean,
  failing: rule.boolean,
  ...rule.call,
} satisfies Rules<ScheduledListOptions>;

const nameOf = (method: string, work: unknown) =>
  typeof work === 'string' ? work : definitionOf(method, work).name;

/** A tenant's scheduled calls. With a token, these methods need the scope `admin`. */
export class Scheduled {
  private readonly calls: Calls;

  constructor(calls: Calls) {
    this.calls = calls;
  }

  /**
   * Returns the call with this function and ID, or null if it has succeeded, was canceled, or was never scheduled.
   *
   * @example
   * const call = await db.scheduled.get('release', 'A1');
   * console.log(call?.state, call?.nextAttemptAt);
   */
  async get<Input = unknown>(
    work: Schedulable<Input> | string,
    id: string | number,
    options: CallOptions = {},
  ): Promise<ScheduledCall<Input> | null> {
    const method = 'scheduled.get';
    options = readOptions(method, options, rule.call);
    const wire = await readCall(this.calls, nameOf(method, work), callIdOf(method, id), options);
    return wire && (callOf(wire) as ScheduledCall<Input>);
  }

  /**
   * Yields the calls in the order of their functions and IDs, including those that have failed. It reads one page at
   * a time, so it may miss calls that are scheduled meanwhile.
   *
   * @example
   * for await (const call of db.scheduled.list({ failed: true }))
   *   console.log(call.function, call.id, call.error);
   */
  async *list(options: ScheduledListOptions = {}): AsyncGenerator<ScheduledCall, void, undefined> {
    const {
      function: work,
      failed,
      failing,
      ...limits
    } = readOptions('scheduled.list', options, listRules);
    const name = work === undefined ? undefined : nameOf('scheduled.list', work);
    let cursor: string | undefined;
    do {
      const page = await readPage(this.calls, { function: name, failed, cursor }, limits);
      yield* page.calls.map(callOf).filter(({ error }) => !failing || error !== null);
      cursor = page.next_cursor ?? undefined;
    } while (cursor !== undefined);
  }

  /**
   * Runs a call again at once. A call or period that has failed for good gets all its attempts again. Returns false if the call
   * does not exist, is running, or has had no failed attempt.
   *
   * @example
   * for await (const call of db.scheduled.list({ failed: true }))
   *   await db.scheduled.retry(call.function, call.id);
   */
  retry(
    work: Schedulable | string,
    id: string | number,
    options: CallOptions = {},
  ): Promise<boolean> {
    return this.change('retry', work, id, options);
  }

  /**
   * Deletes a call, even one that has failed. A task that has begun continues. Returns false if the call does not exist.
   *
   * @example
   * await db.scheduled.cancel('release', 'A1');
   */
  cancel(
    work: Schedulable | string,
    id: string | number,
    options: CallOptions = {},
  ): Promise<boolean> {
    return this.change('cancel', work, id, options);
  }

  /**
   * Lets the held calls of a clone or a recovered tenant run. Only the operator can do this. Returns false if no call
   * was held.
   *
   * @example
   * await db.scheduled.resume();
   */
  async resume(options: CallOptions = {}): Promise<boolean> {
    return this.post('resume', readOptions('scheduled.resume', options, rule.call));
  }

  private async change(action: string, work: unknown, id: unknown, options: CallOptions) {
    const method = `scheduled.${action}`;
    const body = JSON.stringify({ function: nameOf(method, work), id: callIdOf(method, id) });
    return this.post(action, readOptions(method, options, rule.call), body);
  }

  private async post(action: string, options: CallOptions, body?: string): Promise<boolean> {
    const { changed } = await this.calls.json<{ changed: boolean }>({
      method: 'POST',
      path: `/v1/scheduled/${action}`,
      ...asWrite(true),
      body,
      shape: { changed: 'boolean' },
      options,
    });
    return changed;
  }
}
