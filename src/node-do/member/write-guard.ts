/**
 * Handles a storage that refuses writes, possibly for hours, while it can still be read
 * (write-refusals.ts).
 *
 * A failed transaction leaves a member's memory ahead of the disk. So a new `RunningMember` is loaded from
 * disk, within the same instance, because a new boot number could not be saved. The new object is
 * read-only for a while, and then its next turn tries to write.
 */
import type { Continuation } from '../../raft/state.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { Platform } from '../platform.ts';
import { type WriteRefusal, writeRefusal } from '../write-refusals.ts';

interface Refusal {
  readonly refusal: WriteRefusal;
  /** Nothing is written before this time, by the steady clock. */
  readonly readOnlyUntil: number;
  /** When the member retries the due writes without an event. */
  readonly retryAt: number;
  /** The delay between the refusal and `retryAt`. */
  readonly waitMs: number;
}

/** The state that a `RunningMember` passes to the one that replaces it. */
export interface Predecessor extends Refusal {
  /** The core's state as of the last turn whose effects were carried out. */
  readonly core: Continuation;
  readonly isBootSaved: boolean;
  /** The last entry that this instance, or the previous one, may have served. */
  readonly servedTo: LogIndex;
}

const waitFirstMs = 1_000;
const waitMaxMs = 300_000;

export type StorageState =
  | { readonly kind: 'writable' | 'disk-full' }
  /** A write was refused, and none is attempted before `until`. */
  | { readonly kind: 'read-only'; readonly refusal: WriteRefusal; readonly until: number }
  /** A write was refused, and the next event tries again. Without an event, a timer does at `retryAt`. */
  | { readonly kind: 'retrying'; readonly retryAt: number };

const writable: StorageState = { kind: 'writable' };

interface GuardedMember {
  readonly isStopped: boolean;
  reloadAfterRefusal(refusal: WriteRefusal): void;
}

export class WriteGuard {
  /** The platform for the member's components, through which the guard sees their writes. */
  readonly platform: Platform;
  /** Null once a write has succeeded. */
  private lastRefusal: Refusal | null;

  constructor(platform: Platform, member: GuardedMember, lastRefusal: Refusal | null) {
    this.lastRefusal = lastRefusal;
    const attempt = (write: () => void) => {
      try {
        write();
        if (!this.refusal) this.lastRefusal = null;
      } catch (error) {
        const refusal = writeRefusal(error);
        if (refusal && !member.isStopped) member.reloadAfterRefusal(refusal);
        throw error;
      }
    };
    this.platform = {
      ...platform,
      transaction: (work) => attempt(() => platform.transaction(work)),
      write: (work) => attempt(() => platform.write(work)),
      // An alarm is a write too. Every member is woken when there is room again (self-hosted/worker/entrypoints/disk.ts).
      setAlarm: (at) => {
        if (!platform.isDiskFull()) platform.setAlarm(at);
      },
      // No alarm can be set, so nothing may wait for one.
      depth: () => (this.refusal ? 0 : platform.depth()),
      // A stopped object must not abort the instance, because its successor continues in it.
      abort: (reason) => {
        if (!member.isStopped) platform.abort(reason);
      },
    };
  }

  get state(): StorageState {
    if (this.platform.isDiskFull()) return { kind: 'disk-full' };
    if (this.lastRefusal === null) return writable;
    const { refusal, readOnlyUntil: until, retryAt } = this.lastRefusal;
    return this.platform.now() < until
      ? { kind: 'read-only', refusal, until }
      : { kind: 'retrying', retryAt };
  }

  /** Why no write may be attempted now, or null if one may. */
  get refusal(): WriteRefusal | null {
    const { state } = this;
    if (state.kind === 'disk-full') return 'DiskFull';
    return state.kind === 'read-only' ? state.refusal : null;
  }

  /** Whether the last write was refused. A full disk alone does not count, because no write is attempted then. */
  get hasRefused(): boolean {
    return this.lastRefusal !== null;
  }

  /** Returns when to write again. The delay doubles with each consecutive refusal. */
  nextAttempt(refusal: WriteRefusal): Refusal {
    const now = this.platform.now();
    const previous = this.lastRefusal;
    // A write was attempted before the retry was due.
    const isEarly = previous !== null && now < previous.retryAt;
    const longerMs = Math.min(waitMaxMs, Math.max(waitFirstMs, 2 * (previous?.waitMs ?? 0)));
    const { waitMs, retryAt } = isEarly ? previous : { waitMs: longerMs, retryAt: now + longerMs };
    // A full object may still accept a write that frees space, so any event tries to write.
    return { refusal, waitMs, retryAt, readOnlyUntil: refusal === 'NoSpace' ? now : retryAt };
  }
}
