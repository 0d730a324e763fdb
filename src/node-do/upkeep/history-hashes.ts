/**
 * Computes the hashes of this member's history that members compare (hash-check.ts), in many short
 * turns. A hash continues from this instance's previous one, but after a compaction it reads
 * everything again.
 *
 * Between two requested hashes, the member reads along while its history grows, because rows that
 * were just written are in SQLite's cache. Later, nearly each of them would cost a page from disk.
 */
import type { HashedHistory } from '../../kv/hashes/keys.ts';
import { failure, type Outcome } from '../../kv/state/outcome.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock } from '../platform.ts';
import type { Hashing } from './hashing.ts';

/** A check ends within this time, after which no hash is needed any more. */
export const checkMs = 60_000;
/** How often a member reads along between two checks. With 10,000 revisions, it reads 200. */
const stepsPerInterval = 50;
/** The hashes of the last few checks are kept for a leader that requests them late. */
const keptMax = 4;

type Hashed = Outcome<HashedHistory>;

export class HistoryHashes {
  private readonly platform: Clock;
  private readonly member: LocalMember;
  private readonly hashing: Hashing;
  private readonly interval: number;
  /** The hashes that other members may request, newest first. */
  private kept: readonly { readonly revision: number; readonly hashed: Hashed }[] = [];
  /** Where the next hash continues. */
  private reached: { readonly revision: number; readonly compactRevision: number } | null = null;
  private computing: 'for others' | 'read along' | null = null;
  /**
   * No check begins before this revision: after everything was read again, as many revisions have
   * to be written as rows were read.
   */
  notBefore = 0;

  /** `interval` is the number of revisions between two checks. */
  constructor(platform: Clock, member: LocalMember, hashing: Hashing, interval: number) {
    this.platform = platform;
    this.member = member;
    this.hashing = hashing;
    this.interval = interval;
  }

  /**
   * Reading along does not count, because nothing waits for it and the next hash can do the same
   * work.
   */
  get areBusy(): boolean {
    return this.computing === 'for others';
  }

  /** Called after each turn. An instance computes its first hash only on request. */
  readAlong(): void {
    const { reached, interval } = this;
    const { revision, compactRevision } = this.member.machine;
    if (this.computing || reached?.compactRevision !== compactRevision) return;
    const nextCheck = (Math.floor(reached.revision / interval) + 1) * interval;
    if (revision >= nextCheck) this.compute(nextCheck, 'for others');
    else if (revision - reached.revision >= interval / stepsPerInterval)
      this.compute(revision, 'read along');
  }

  /** Returns null while this hash, or another one, is being computed. */
  at(revision: number): Hashed | null {
    const known = this.kept.find((entry) => entry.revision === revision);
    if (known) return known.hashed;
    if (this.computing || this.member.machine.revision < revision) return null;
    // Going back would mean reading everything again, and there will be another check.
    if (this.reached && revision < this.reached.revision) return failure('Compacted');
    this.compute(revision, 'for others');
    return null;
  }

  private compute(revision: number, purpose: 'for others' | 'read along'): void {
    const { member, hashing, platform } = this;
    this.computing = purpose;
    const deadline = platform.now() + checkMs;
    const shouldContinue = () => !member.isStopped && platform.now() < deadline;
    hashing
      .run(() => member.machine.historyHash(revision), shouldContinue)
      .then((result) => {
        const hashed = result.type === 'done' ? result.value : failure('TooManyRequests');
        if (purpose === 'for others')
          this.kept = [{ revision, hashed }, ...this.kept].slice(0, keptMax);
        this.continueFrom(revision, hashed);
      })
      .finally(() => {
        this.computing = null;
      })
      .then(() => purpose === 'for others' && member.runEmptyTurn())
      .catch(() => {});
  }

  private continueFrom(revision: number, hashed: Hashed): void {
    const { reached } = this;
    this.reached = null;
    if (!hashed.ok) return;
    const { compactRevision, rowsRead } = hashed.response;
    if (reached?.compactRevision !== compactRevision)
      this.notBefore = (reached?.revision ?? 0) + rowsRead;
    this.reached = { revision, compactRevision };
  }
}
