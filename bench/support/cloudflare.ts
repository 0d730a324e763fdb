/** The benchmarks share these assumptions about Cloudflare. The drill owns those that it can measure. */
import { assumed } from '../../cli/commands/drill/assumed.ts';

export const { commitMs } = assumed;

/**
 * How long a request and a commit occupy an object's thread. Cloudflare states a soft limit of 1,000 requests a
 * second for an object, and expects at most 500 if they write.
 */
export const threadMs = { request: 1, commit: 1 };

/** The delays that a benchmark can vary. Waking and creating an object come before its first event. */
export interface Delays {
  readonly commitMs: number;
  readonly wakeMs: number;
  readonly createMs: number;
  /** The duration of a call to R2. */
  readonly bucketMs: number;
}

/** A benchmark uses these unless it says otherwise: objects start at once, and the bucket is near. */
export const idealDelays: Delays = {
  commitMs,
  wakeMs: 0,
  createMs: 0,
  bucketMs: assumed.nearBucketMs,
};

/** Each start has one public measurement, which docs/reference/benchmarks.md names. */
export const reportedDelays: Delays = { ...idealDelays, wakeMs: assumed.wakeMs, createMs: 1_400 };

/** The `request.cf` of a visitor in each region. */
export const cfOf = {
  weur: { continent: 'EU', longitude: '4.9', latitude: '52.4' },
  enam: { continent: 'NA', longitude: '-77.5', latitude: '39.0' },
  apac: { continent: 'AS', longitude: '139.7', latitude: '35.7' },
};

/** The usage that Cloudflare bills. */
export interface Usage {
  workerRequests: number;
  /** Includes alarms, and a twentieth for each incoming WebSocket message. */
  objectRequests: number;
  /** Includes each call of `setAlarm`. */
  rowsWritten: number;
  billedMs: number;
}

/** List prices in dollars. An object is billed for 0.128 GB while it is active. */
export const prices: Usage = {
  workerRequests: 0.3e-6,
  objectRequests: 0.15e-6,
  rowsWritten: 1e-6,
  billedMs: (0.128 * 12.5e-6) / 1_000,
};

/** R2's list prices in dollars, by operation. */
export const bucketPrices = { put: 4.5e-6, list: 4.5e-6, get: 0.36e-6, delete: 0 };

/** List prices in dollars for one byte and one month. */
export const storagePrices = { object: 0.2e-9, bucket: 0.015e-9 };

export const dollarsOf = (usage: Usage) =>
  (Object.keys(prices) as (keyof Usage)[]).reduce(
    (sum, name) => sum + usage[name] * prices[name],
    0,
  );
