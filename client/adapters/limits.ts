/**
 * The rate limit algorithms. Each one plans its part of a transaction, and interprets the result.
 *
 * A plan may depend on stored values, for which the caller supplies guesses. The plan's guards verify
 * them, so a wrong guess costs a request and never changes the decision.
 */
import type {
  Compare,
  Counter,
  Duration,
  IncrementOperation,
  Operation,
  QuorateError,
} from '../index.ts';
import { invalid, msOf } from '../internal.ts';

export interface Budget {
  /** How much more the limit would admit now. */
  readonly remaining: number;
  /** Milliseconds until the limit would admit the refused request, or 0 if it did not refuse. */
  readonly retryInMs: number;
  /** Milliseconds until the whole budget is available again, or 0 if it is now. */
  readonly resetsInMs: number;
}

/** `remaining` is the lowest of all limits, and `retryInMs` and `resetsInMs` are the highest. */
export interface Decision<Name extends string = string> extends Budget {
  readonly allowed: boolean;
  readonly limits: Readonly<Record<Name, Budget>>;
  /** The failure, if `onOutage` made the decision. */
  readonly error: QuorateError | null;
}

export interface Demand {
  /** Returns the key of one of this limit's counters. */
  keyOf(counter: string): string;
  /** Returns undefined if the key is presumably missing. */
  guess(key: string): number | undefined;
  readonly cost: number;
  readonly nowMs: number;
  /** How late the request may arrive. Counters are kept for that much longer. */
  readonly slackMs: number;
}

type Put = Extract<Operation, { type: 'put' }>;

export interface Step {
  readonly operation: IncrementOperation | Put;
  /** Numbers to write along with the operation. */
  readonly stamps?: readonly Put[];
  /** `counter` is the operation's result. For a put that did not run, its value is 0. */
  budget(counter: Pick<Counter, 'value' | 'exceeded' | 'resetsInMs'>): Budget;
  /** The key gets this TTL again once half of it has passed. */
  readonly keepMs?: number;
  /** A higher value comes from a wrong clock, so its key is left to expire. */
  readonly keepUpTo?: number;
}

export interface Plan {
  readonly guards: readonly Compare[];
  readonly step: Step;
  /** The keys that a reset deletes. Default: the step's key. */
  readonly keys?: () => string[];
  /** An alternative that needs no guess, but takes both branches of the transaction. */
  readonly fork?: { readonly guard: Compare; readonly ifTrue: Step; readonly ifFalse: Step };
}

/** Create one with `fixedWindow`, `slidingWindow` or `tokenBucket`. */
export interface Limit {
  /** The highest cost that the limit can admit. */
  readonly capacity: number;
  /** Equal for limits that behave alike. @internal */
  readonly settings: string;
  /** @internal */
  readonly usesClock?: boolean;
  /** @internal */
  plan(demand: Demand): Plan;
}

export interface Rate {
  /** How many requests are admitted in each period. */
  readonly limit: number;
  readonly per: Duration;
}

/** Admits `limit` requests in a window that opens with the first of them. */
export function fixedWindow(rate: Rate): Limit {
  const { limit, periodMs } = parseRate(rate);
  return {
    capacity: limit,
    settings: `fixed ${limit} ${periodMs}`,
    plan: ({ keyOf, cost }) => ({
      guards: [],
      step: {
        operation: increment(keyOf(`fixed-${periodMs}`), cost, limit, periodMs),
        budget: ({ value, exceeded, resetsInMs }) =>
          budgetOf(limit - value, exceeded, resetsInMs ?? periodMs, resetsInMs ?? 0),
      },
    }),
  };
}

/** From this limit on, an error of one request is not worth a second write for each. */
const stampedBelow = 10;

/**
 * Also counts the previous window, in proportion to how much of it lies within the last period.
 *
 * That estimate is rounded up, which would refuse a slow caller of a small limit. So each request also
 * stamps its part of the window with its time. A stamp that is a period old proves that one request has left.
 */
export function slidingWindow(rate: Rate): Limit {
  const { limit, periodMs } = parseRate(rate);
  const parts = limit < stampedBelow ? limit : 0;
  function plan({ keyOf, guess, cost, nowMs, slackMs }: Demand): Plan {
    const keyAt = (index: number) => keyOf(`sliding-${periodMs}/${index}`);
    const ownIndex = Math.floor(nowMs / periodMs);
    // Once a window has admitted requests, the previous count must not grow. So a request that is late,
    // or whose clock is slow, counts in the newer window.
    let index = ownIndex;
    while (guess(keyAt(index + 1)) !== undefined) index += 1;
    const previous = guess(keyAt(index - 1));
    const guards = [hasValue(keyAt(index - 1), '=', previous), isMissing(keyAt(index + 1))];
    if (index > ownIndex) guards.push({ ...isMissing(keyAt(index)), op: '>' });
    const endsInMs = (index + 1) * periodMs - nowMs;
    const ttlMs = endsInMs + periodMs + slackMs;
    const stampKey = (window: number, part: number) =>
      keyOf(`sliding-${periodMs}/${window}.${part % parts}`);
    const stampKeys = (window: number) =>
      Array.from({ length: parts }, (_, part) => stampKey(window, part));
    /** How long each of a window's stamped requests stays within the period, in ascending order. */
    const staysOf = (window: number) =>
      stampKeys(window)
        .map((key) => (guess(key) ?? Infinity) + periodMs - nowMs)
        .sort((a, b) => a - b);
    guards.push(...stampKeys(index - 1).map((key) => hasValue(key, '=', guess(key))));
    const stays = staysOf(index - 1);
    const estimate = Math.ceil(((previous ?? 0) * Math.min(endsInMs, periodMs)) / periodMs);
    const unproven = Math.max(0, (previous ?? 0) - stays.filter((ms) => ms <= 0).length);
    const max = Math.max(0, limit - Math.min(estimate, unproven));
    /** The time until only `room` of a window's `count` requests are carried. */
    const waitMs = (count: number, room: number, goneInMs: number, stays: number[]) =>
      Math.min(goneInMs - (periodMs * room) / count, stays[count - room - 1] ?? Infinity);
    const budget: Step['budget'] = ({ value, exceeded }) => {
      const admitsInMs = (amount: number) =>
        limit - amount >= value
          ? waitMs(previous ?? 1, limit - amount - value, endsInMs, stays)
          : waitMs(value, limit - amount, endsInMs + periodMs, staysOf(index));
      const resetsInMs = max - value < limit ? admitsInMs(limit) : 0;
      return budgetOf(max - value, exceeded, admitsInMs(cost), resetsInMs);
    };
    const atMs = Math.max(nowMs, index * periodMs);
    const ownPart = Math.floor(((atMs % periodMs) * parts) / periodMs);
    const stamps = Array.from(
      { length: Math.min(cost, parts) },
      (_, unit) =>
        ({
          type: 'put',
          key: stampKey(index, ownPart + unit),
          value: atMs,
          ttl: `${ttlMs}ms`,
        }) as const,
    );
    return {
      guards,
      step: { operation: increment(keyAt(index), cost, max, ttlMs), stamps, budget },
      keys: () => [index - 1, index, index + 1].flatMap((at) => [keyAt(at), ...stampKeys(at)]),
    };
  }
  return { capacity: limit, settings: `sliding ${limit} ${periodMs}`, usesClock: true, plan };
}

/** Values compare as text. With this offset, every timestamp has 16 digits, even under a fake clock. */
const epochUs = 1e15;

/**
 * Holds up to `burst` tokens (default: `limit`), and gains `limit` tokens evenly over each period. The key
 * stores the time, in microseconds, at which the bucket will be full again.
 */
export function tokenBucket(rate: Rate & { readonly burst?: number | undefined }): Limit {
  const { limit, periodMs } = parseRate(rate);
  const burst = positive('burst', rate.burst ?? limit);
  const usFor = (tokens: number) => tokens * Math.ceil((periodMs * 1_000) / limit);
  if (limit > periodMs * 1_000) throw invalid('a bucket gains at most a million tokens per second');
  function plan({ keyOf, guess, cost, nowMs, slackMs }: Demand): Plan {
    // The stored time represents a number of tokens only at the rate that wrote it.
    const key = keyOf(`bucket-${usFor(1)}`);
    const nowUs = epochUs + nowMs * 1_000;
    const max = nowUs + usFor(burst);
    // Expiry refills the bucket, so the key must outlive the time that it stores.
    const keepMs = 4 * (Math.ceil(usFor(burst) / 1_000) + slackMs);
    const keepUpTo = max + slackMs * 1_000;
    const budget: Step['budget'] = ({ value, exceeded, resetsInMs }) => {
      const inMs = (us: number) =>
        Math.min(us / 1_000, (value > keepUpTo && resetsInMs) || Infinity);
      const tokens = (max - Math.max(value, nowUs)) / usFor(1);
      return budgetOf(tokens, exceeded, inMs(value + usFor(cost) - max), inMs(value - nowUs));
    };
    const drain = { operation: increment(key, usFor(cost), max, keepMs), budget, keepMs, keepUpTo };
    const restart: Step = {
      operation: { type: 'put', key, value: nowUs + usFor(cost), ttl: `${keepMs}ms` },
      budget,
    };
    const fork = { guard: hasValue(key, '>', nowUs), ifTrue: drain, ifFalse: restart };
    const fullAtUs = guess(key);
    if (fullAtUs === undefined) return { guards: [isMissing(key)], step: restart, fork };
    if (fullAtUs > nowUs) return { guards: [fork.guard], step: drain, fork };
    return { guards: [hasValue(key, '<', nowUs + 1)], step: restart, fork };
  }
  return { capacity: burst, settings: `bucket ${burst} ${usFor(1)}`, usesClock: true, plan };
}

export function positive(name: string, value: number): number {
  if (Number.isSafeInteger(value) && value > 0) return value;
  throw invalid(`${name} must be a positive integer, not the ${typeof value} ${value}`);
}

function parseRate({ limit, per }: Rate) {
  const periodMs = Math.ceil(msOf(per));
  if (periodMs < 100) throw invalid(`per must be at least 100ms, not ${per}`);
  return { limit: positive('limit', limit), periodMs };
}

function budgetOf(remaining: number, exceeded: boolean, waitMs: number, fullInMs: number) {
  const retryInMs = exceeded ? Math.max(1, Math.ceil(waitMs)) : 0;
  const resetsInMs = Math.max(retryInMs, Math.ceil(fullInMs));
  return { remaining: Math.max(0, Math.floor(remaining)), retryInMs, resetsInMs };
}

function increment(key: string, by: number, max: number, ttlMs: number): IncrementOperation {
  return { type: 'increment', key, by, max, ttl: `${ttlMs}ms` };
}

function isMissing(key: string): Compare {
  return { key, target: 'version', value: 0 };
}

function hasValue(key: string, op: '=' | '<' | '>', value: number | undefined): Compare {
  return value === undefined ? isMissing(key) : { key, target: 'value', op, value: String(value) };
}
