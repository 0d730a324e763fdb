/**
 * Handles a storage that refuses writes, possibly for hours, while it can still be read
 * (write-refusals.ts).
 *
 * A failed transaction leaves a replica's memory ahead of the disk. So a new replica is loaded from
 * disk, within the same instance, because a new boot number could not be saved. The new replica is
 * read-only for a while, and then its next turn tries to write.
 */
import type { Continuation } from '../../raft/state.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { Platform } from '../platform.ts';
import { type WriteRefusal, writeRefusal } from '../write-refusals.ts';

/** The state that a replica passes to the one that replaces it. */
export interface Predecessor {
  readonly refusal: WriteRefusal;
  /** Nothing is written before this time, by the steady clock. */
  readonly readOnlyUntil: number;
  /** When the member retries the due writes without an event. */
  readonly retryAt: number;
  /** The delay between the refusal and `retryAt`. */
  readonly waitMs: number;
  /** The core's state as of the last turn whose effects were carried out. */
  readonly core: Continuation;
  readonly isBootSaved: boolean;
  /** The last entry that this instance, or the previous one, may have served. */
  readonly servedTo: LogIndex;
}

const waitFirstMs = 1_000;
const waitMaxMs = 300_000;

/**
 * Returns when to write again after a refusal. `previous` is the last refusal, unless a write has
 * succeeded since. The delay doubles with each consecutive refusal.
 */
export function nextAttempt(
  refusal: WriteRefusal,
  previous: Predecessor | null,
  now: number,
): Pick<Predecessor, 'waitMs' | 'retryAt' | 'readOnlyUntil'> {
  // A write was attempted before the retry was due.
  const isEarly = previous !== null && now < previous.retryAt;
  const longerMs = Math.min(waitMaxMs, Math.max(waitFirstMs, 2 * (previous?.waitMs ?? 0)));
  const { waitMs, retryAt } = isEarly ? previous : { waitMs: longerMs, retryAt: now + longerMs };
  // A full object may still accept a write that frees space, so any event tries to write.
  return { waitMs, retryAt, readOnlyUntil: refusal === 'NoSpace' ? now : retryAt };
}

interface GuardedReplica {
  readonly isStopped: boolean;
  readonly refusal: WriteRefusal | null;
  wrote(): void;
  reloadAfterRefusal(refusal: WriteRefusal): void;
}

/**
 * Wraps the platform for a replica's components, so that `replica` is notified of refused writes.
 */
export function guardWrites(platform: Platform, replica: GuardedReplica): Platform {
  const attempt = (write: () => void) => {
    try {
      write();
      replica.wrote();
    } catch (error) {
      const refusal = writeRefusal(error);
      if (refusal && !replica.isStopped) replica.reloadAfterRefusal(refusal);
      throw error;
    }
  };
  return {
    ...platform,
    transaction: (work) => attempt(() => platform.transaction(work)),
    write: (work) => attempt(() => platform.write(work)),
    // An alarm is a write too. Every member is woken when there is room again (storage/disk-entrypoint.ts).
    setAlarm: (at) => {
      if (!platform.isDiskFull()) platform.setAlarm(at);
    },
    // No alarm can be set, so nothing may wait for one.
    depth: () => (replica.refusal ? 0 : platform.depth()),
    // A stopped replica must not abort the instance, because its successor continues in it.
    abort: (reason) => {
      if (!replica.isStopped) platform.abort(reason);
    },
  };
}
