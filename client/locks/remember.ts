/**
 * Runs work once and shares its result. The key holds `{"claim":ID}` while a caller works (claim.ts), and
 * then `{"done":ID,"value":…}`. The ID lets a caller recognize its own write after a lost response, so no
 * request needs an idempotency key.
 */

import { invalid, isCode, QuorateError } from '../errors.ts';
import { type Item, type Key, refuseLarge, valueBytesMax } from '../keys/item.ts';
import { jsonOf } from '../keys/json.ts';
import { Keys } from '../keys/keys.ts';
import { type MaybeTyped, type Schema, validate } from '../keys/schema.ts';
import { itemOf } from '../keys/typed.ts';
import { encodeResult } from '../keys/typed-write.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import type { Calls } from '../transport/calls.ts';
import { parse } from '../transport/shape.ts';
import { outlive, unattendedMs } from '../transport/wait-until.ts';
import { after, childOf, type Duration, msOf, nowMs, pause } from '../util/time.ts';
import { watch } from '../watches/watch.ts';
import { Claim } from './claim.ts';
import { ResultNotStored } from './result-not-stored.ts';

export interface RememberOptions<T = unknown> {
  /**
   * How long the result is kept, or a function of the result that returns this. If the function
   * fails, the result is kept without a TTL, and the call throws. Default: until the key is deleted.
   */
  readonly ttl?: Duration | ((result: T) => Duration | undefined) | undefined;
  /** Time until another caller takes over if the one that works crashes. Default: `30s`. */
  readonly claimTtl?: Duration | undefined;
  /**
   * Receives the result that is stored when the call begins. If it returns true, the work runs
   * again. Concurrent callers that reject the same result replace it only once. A result that does not
   * match `schema` is passed as plain JSON.
   */
  readonly reject?: ((result: T) => boolean) | undefined;
  /** How long to wait for other callers' work before throwing `claim-held`. Default: no limit. */
  readonly wait?: Duration | undefined;
  /**
   * How long this caller's work may take. The call then aborts the work's `signal`, frees the key
   * and throws `work-timeout`. The work may still be running, but its result is not stored.
   * Default: no limit.
   */
  readonly timeout?: Duration | undefined;
  /** Cancels the wait, but not work that has begun. */
  readonly signal?: AbortSignal | undefined;
}

/** `signal` is aborted when the claim may be lost, and when the work has timed out. */
export type Work<T> = (claim: { readonly signal: AbortSignal }) => T | Promise<T>;

type Options = RememberOptions & MaybeTyped;

export const rememberRules = {
  ttl: {
    ...rule.duration,
    isValid: (value) => typeof value === 'function' || rule.duration.isValid(value),
    mayBeMethod: true,
  },
  claimTtl: rule.printable,
  reject: rule.callback,
  wait: rule.printable,
  schema: rule.schema,
  ...rule.call,
} satisfies Rules<Options>;

/** How often a caller that cannot watch tries to claim the key. */
const pollMs = 1_000;
/**
 * With `openStore`, a watch keeps a request running for 30 s after its visitor has left. After a long
 * wait, a pause without one lets the runtime end the request before it begins work that it cannot finish.
 */
const longWaitMs = 5_000;
/** The service's longest TTL. */
const ttlMaxMs = 9e12;

export async function remember(calls: Calls, key: Key, work: Work<unknown>, options: Options) {
  const { schema, signal, ttl, claimTtl = '30s', wait, timeout } = options;
  // An invalid option must not make the call fail after the work has run.
  for (const limit of [claimTtl, timeout, typeof ttl === 'function' ? undefined : ttl])
    checkDuration(limit);
  const sinceMs = nowMs();
  const untilMs = sinceMs + (wait === undefined ? Infinity : msOf(wait));
  let item = await new Keys(calls).get(key, { signal });
  let rejected: string | undefined;
  if (item && stateOf(item).done) {
    const kept = await unlessRejected(item, options);
    if (kept) return kept.result;
    rejected = stateOf(item).done;
  }
  for (let revision = item?.revision ?? 0; ;) {
    if (item && !stateOf(item).done) {
      if (nowMs() >= untilMs) throw claimHeld(item);
      item = await nextResult(calls, key, revision, msOf(claimTtl), untilMs, signal);
    }
    if (item && stateOf(item).done !== rejected) return resultOf(item, schema);
    if (calls.settings.binding && nowMs() - sinceMs > longWaitMs) await pause(unattendedMs, signal);
    const claim = new Claim(calls, key, claimTtl);
    ({ item, revision } = await outlive(calls, claim.take(item, signal)));
    if (item && stateOf(item).claim === claim.id)
      return outlive(calls, run(claim, item, work, options));
  }
}

async function unlessRejected(item: Item, { schema, reject }: Options) {
  let result: unknown;
  try {
    result = await resultOf(item, schema);
  } catch (error) {
    // The work may be a payment, so only `reject` can decide to repeat it. It may throw at an unexpected shape.
    const isRejected = async () => reject?.(stateOf(item).value);
    if (isCode(error, 'invalid-value') && (await isRejected().catch(() => false))) return null;
    throw error;
  }
  return reject && (await reject(result)) ? null : { result };
}

function checkDuration(duration: Duration | undefined): void {
  const ms = duration === undefined ? 1 : msOf(duration);
  if (!ms || ms > ttlMaxMs)
    throw invalid('ttl, claimTtl and timeout must be above 0 and below 285 years');
}

function stateOf(item: Item): { claim?: string; done?: string; value?: unknown } {
  const state = Object(parse(item.text()));
  if (/^[\da-f]{32}$/.test(state.claim ?? state.done)) return state;
  throw invalid(`${item.key} has a value that remember() did not write; use another key`);
}

const resultOf = (item: Item, schema?: Schema<unknown>) => typed(item, stateOf(item).value, schema);

/** Reads a result from JSON as `get` reads a value, so that the schema can restore its dates and bytes. */
async function typed(item: Item, value: unknown, schema?: Schema<unknown>): Promise<unknown> {
  if (!schema) return value;
  if (value === undefined) return validate(schema, value, `the value of ${item.key}`);
  return (await itemOf({ ...item.toJSON(), value: JSON.stringify(value) }, schema)).value;
}

function claimHeld({ key }: Item): QuorateError {
  const message = `claim-held: another caller is working on ${key}; retry later, or increase \`wait\``;
  return new QuorateError({ code: 'claim-held', status: 409, retryable: true, message });
}

/** Returns null if the claim may be gone. A watch can report an expiry late, so silence counts too. */
async function nextResult(
  calls: Calls,
  key: Key,
  seen: number,
  ttlMs: number,
  untilMs: number,
  outer?: AbortSignal,
) {
  const stop = childOf(outer);
  // A timer may fire a fraction of a millisecond early.
  const restart = () => after(Math.min(ttlMs, untilMs + 2 - nowMs()), () => stop.abort());
  let clear = restart();
  try {
    const range = { key, from: seen + 1, signal: stop.signal };
    for await (const { events } of watch(calls, range, { canPoll: true })) {
      const event = events.at(-1);
      if (event?.type !== 'put') break;
      if (stateOf(event.item).done) return event.item;
      clear();
      clear = restart();
    }
  } catch {
    // The next request reports any lasting error.
    await pause(pollMs, stop.signal);
  } finally {
    clear();
    stop.abort();
  }
  return null;
}

async function run(claim: Claim, claimed: Item, work: Work<unknown>, options: Options) {
  const { schema, timeout } = options;
  const { shared, error } = await claim.hold(claimed, async (signal) => {
    const result = await (timeout ? limited(claimed, work, signal, timeout) : work({ signal }));
    try {
      const what = `the result for ${claimed.key}`;
      let json = result === undefined ? undefined : jsonOf(result, what, !!schema);
      if (schema) json = await encodeResult(schema, result, json, what);
      const text = `{"done":"${claim.id}"${json ? `,"value":${json}` : ''}}`;
      refuseLarge(text, valueBytesMax, 'value-too-large');
      const shared = await typed(claimed, JSON.parse(text).value, schema);
      const { ttl, error } = ttlOf(claimed.key, schema ? shared : result, options);
      await claim.finish(text, ttl);
      return { shared, error };
    } catch (cause) {
      throw new ResultNotStored(claimed.key, result, cause);
    }
  });
  if (error) throw error;
  return shared;
}

/** Stops waiting for the work after `timeout`. Nothing can stop the work itself. */
function limited({ key }: Item, work: Work<unknown>, outer: AbortSignal, timeout: Duration) {
  const stop = childOf(outer);
  let clear: () => void;
  return new Promise((resolve, reject) => {
    clear = after(msOf(timeout), () => {
      const message = `work-timeout: the work for ${key} took more than ${timeout}, and may still be running`;
      const error = new QuorateError({ code: 'work-timeout', message, outcome: 'unknown' });
      reject(error);
      stop.abort(error);
    });
    Promise.resolve(work({ signal: stop.signal })).then(resolve, reject);
  }).finally(() => clear());
}

/** If the function fails, the result gets no TTL, because the work must not run again too soon. */
function ttlOf(
  key: string,
  result: unknown,
  { ttl }: Options,
): { readonly ttl?: Duration | undefined; readonly error?: QuorateError } {
  if (typeof ttl !== 'function') return { ttl };
  try {
    const duration = ttl(result);
    checkDuration(duration);
    return { ttl: duration };
  } catch (cause) {
    const message = `the result for ${key} was stored without a TTL, because the ttl function failed: ${cause}. To make it expire, touch the key.`;
    return {
      error: new QuorateError({ code: 'invalid-value', message, outcome: 'unknown', cause }),
    };
  }
}
