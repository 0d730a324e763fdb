/** Retries for transient storage errors. All requests to a destination are idempotent. */

import { jitteredBackoffMs, sleep } from '../common/runtime/clock.ts';
import { StorageError } from './files.ts';

/** The pauses add up to 6 s at most, which fits into one step of a scheduled backup. */
const attemptsMax = 5;
const firstPauseMs = 400;

export async function withRetries<T>(request: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await request();
    } catch (error) {
      await pauseOrThrow(error, attempt);
    }
  }
}

/** Restarts a download that breaks off, and skips the bytes that were already delivered. */
export async function* readWithRetries(
  download: () => AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  let delivered = 0;
  for (let attempt = 1; ; attempt += 1) {
    let received = 0;
    try {
      for await (const piece of download()) {
        received += piece.length;
        if (received <= delivered) continue;
        const fresh = piece.subarray(piece.length - (received - delivered));
        delivered = received;
        yield fresh;
      }
      return;
    } catch (error) {
      await pauseOrThrow(error, attempt);
    }
  }
}

async function pauseOrThrow(error: unknown, attempt: number): Promise<void> {
  const mayRetry = error instanceof StorageError && error.isTransient && error.wasSent;
  if (!mayRetry || attempt === attemptsMax) throw error;
  await sleep(jitteredBackoffMs(attempt - 1, firstPauseMs));
}
