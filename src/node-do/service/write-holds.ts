/**
 * Lets a procedure win against other writes of its keys (procedures/README.md). After a conflict, the
 * call holds those keys: new writes to them wait while the earlier ones are applied, and until its commit is queued.
 *
 * A hold only changes the order of writes that have not been proposed. The commit's comparisons still decide.
 */
import { type Bounds, overlaps } from '../../kv/common/bounds.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock } from '../platform.ts';
import { rangesWrittenBy } from '../queues/pending-writes.ts';

/** A write waits for at most this long, and for at most this share of its remaining time. */
const heldMsMax = 1_000;
const heldShare = 0.25;

export interface Hold {
  /** Resolves when no write to the held keys is in progress. */
  readonly isQuiet: Promise<void>;
  release(): void;
}

/** Selects a command that writes these ranges. */
export type IsHeld = (command: Uint8Array, ranges: readonly Bounds[]) => boolean;

/** The keys that a call has read, and the other writes that would make its commit fail. */
export interface Contested {
  readonly ranges: readonly Bounds[];
  readonly isRival: IsHeld;
}

interface Write {
  readonly command: Uint8Array;
  /** The keys that it writes. Most commands meet no hold, and are never decoded. */
  ranges?: readonly Bounds[];
}

export class WriteHolds {
  private readonly clock: Pick<Clock, 'now'>;
  private readonly member: LocalMember;
  private readonly holds = new Set<Contested>();
  private readonly inProgress = new Map<Write, Promise<unknown>>();
  private heldCount = 0;

  constructor(clock: Pick<Clock, 'now'>, member: LocalMember) {
    this.clock = clock;
    this.member = member;
  }

  hold(contested: Contested): Hold {
    const hold = { ...contested };
    this.holds.add(hold);
    const release = () => {
      if (this.holds.delete(hold) && this.heldCount > 0) this.member.runEmptyTurn();
    };
    return { isQuiet: this.quiet(hold), release };
  }

  /** Calls `propose` once no call holds a key of the command. */
  async admit<T>(command: Uint8Array, deadline: number, propose: () => Promise<T>): Promise<T> {
    const write = { command };
    const isFree = () => ![...this.holds].some((hold) => touches(write, hold));
    if (this.holds.size > 0 && !isFree()) {
      const now = this.clock.now();
      this.heldCount += 1;
      await this.member
        .waitUntil(isFree, now + Math.min(heldMsMax, heldShare * (deadline - now)))
        .finally(() => (this.heldCount -= 1));
    }
    const proposed = propose().finally(() => this.inProgress.delete(write));
    this.inProgress.set(write, proposed);
    return proposed;
  }

  /** A write that an earlier hold has just released may begin during the wait, so this looks twice. */
  private async quiet(hold: Contested): Promise<void> {
    for (let look = 0; look < 2; look++) {
      const earlier = [...this.inProgress].filter(([write]) => touches(write, hold));
      await Promise.allSettled(earlier.map(([, proposed]) => proposed));
    }
  }
}

function touches(write: Write, { ranges, isRival }: Contested): boolean {
  write.ranges ??= rangesWrittenBy(write.command);
  return (
    write.ranges.some((written) => ranges.some((range) => overlaps(range, written))) ||
    isRival(write.command, write.ranges)
  );
}
