/**
 * Group commit: commands that arrive while the pipeline is busy are proposed together, as one
 * entry. `Pacing` decides when. This file owns the queue and its limits, and tracks which commands
 * wait for which entry.
 */

import { Account } from '../../common/memory/account.ts';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import {
  maxBatchBytes,
  maxVersionsPerEntry,
  valueBytesPerVersion,
} from '../../common/protocol/limits.ts';
import type { KeptValues } from '../../kv/commands/kept-values.ts';
import { workOfChange } from '../../kv/storage/version-store.ts';
import type { Entry, LogIndex, Message, Term } from '../../raft/types.ts';
import type { CommandOrigin, CommandTimings } from '../local-member.ts';
import type { WriteRefusal } from '../write-refusals.ts';
import { Pacing } from './pacing.ts';

const queueMax = 4_096;
/** A shorter queue is not counted against the memory budget, which keeps that off the path of most puts. */
const uncountedBytes = 64 * 1024;
/**
 * The most key versions that the commands of one entry may read, unless it has only one command. An
 * entry with one command is applied in parts, and others in one turn (src/kv/commands/apply.ts). A
 * delete also writes what it reads, so this takes about 50 ms at most.
 */
export const sharedVersionsMax = 5_000;
/**
 * The most bytes of stored values that the commands in flight may rewrite, which is as much as one
 * entry may write.
 */
const keptBytesMax = (maxVersionsPerEntry / workOfChange) * valueBytesPerVersion;

export interface Proposal {
  readonly command: Uint8Array;
  /** The number of versions that applying the command reads (service/write-gate.ts). */
  readonly versions: number;
  readonly kept: KeptValues;
  /** Absent if this member itself proposes the command. */
  readonly sender?: CommandOrigin;
  readonly queuedAt: number;
  /** Whether the core has the command. From then on its outcome may be unknown. */
  proposed: boolean;
  /** In the outcome, `at` is the command's index in its entry, and in `results`. */
  settle(outcome: ProposalOutcome): void;
}

export type ProposalOutcome =
  | ({
      readonly type: 'applied';
      readonly at: number;
      readonly results: readonly unknown[];
    } & CommandTimings)
  | { readonly type: 'notProposed' }
  | { readonly type: 'refused'; readonly error: EtcdErrorName }
  | { readonly type: 'unknown' };

interface InFlightEntry {
  readonly term: Term;
  readonly since: number;
  committedAt: number | null;
  readonly proposals: readonly Proposal[];
  /**
   * False while the core withholds the entry (consensus-rules.md 13), which is neither saved nor
   * sent then.
   */
  appended: boolean;
}

/** Commands that a router has already batched count as one, so they don't wait a second time. */
function arrivalsOf(proposals: readonly Proposal[]): number {
  const isOneCall = proposals[0]?.queuedAt === proposals.at(-1)?.queuedAt;
  return isOneCall ? Math.min(1, proposals.length) : proposals.length;
}

export class Proposals {
  private readonly queue: Proposal[] = [];
  private queueBytes = 0;
  private readonly memory = new Account('queuedCommands', this);
  private readonly inFlight = new Map<LogIndex, InFlightEntry>();
  private readonly pacing = new Pacing();
  /** Whether this instance has proposed a traced command. */
  private hasTraced = false;
  /** The number of uncommitted entries when the core refused a batch, or 0 if it has not. */
  private refusedAt = 0;

  /** Whether any commands are queued. */
  get isWaiting(): boolean {
    return this.queue.length > 0;
  }

  /** Commands that wait in the queue or for the outcome of their entry. */
  get size(): number {
    let count = this.queue.length;
    for (const { proposals } of this.inFlight.values()) count += proposals.length;
    return count;
  }

  /** Returns false if the queue is full. */
  enqueue(proposal: Proposal): boolean {
    const { memory } = this;
    if (this.queue.length >= queueMax) return false;
    if (memory.bytes > 0 && memory.isCrowding(memory.budget.queuedBytesMax)) return false;
    if (proposal.kept.count > 0 && !this.hasRoomToKeep(proposal)) return false;
    this.queue.push(proposal);
    this.count(proposal.command.length);
    return true;
  }

  private count(addedBytes: number): void {
    this.queueBytes += addedBytes;
    this.memory.set(this.queueBytes > uncountedBytes ? this.queueBytes : 0);
  }

  /** A value may have grown since it was measured: up to the size of the largest command ahead. */
  private hasRoomToKeep(proposal: Proposal): boolean {
    const inFlight = [...this.inFlight.values()].flatMap(({ proposals }) => proposals);
    let largest = 0;
    let bytes = 0;
    for (const { command, kept } of [...inFlight, ...this.queue, proposal]) {
      bytes += Math.max(kept.bytes, kept.count * largest);
      largest = Math.max(largest, command.length);
    }
    return bytes <= keptBytesMax;
  }

  /**
   * Returns when the queue may be flushed, given the leader's uncommitted entries, or null if it
   * must wait.
   */
  flushAt(uncommittedEntries: number, now: number): number | null {
    // The core has no room until something is committed. Retrying at once would spin until then.
    if (this.refusedAt > 0 && uncommittedEntries >= this.refusedAt) return null;
    this.refusedAt = 0;
    return this.pacing.flushAt(
      arrivalsOf(this.queue),
      this.queue[0]?.queuedAt ?? 0,
      uncommittedEntries,
      now,
    );
  }

  /**
   * Takes the commands for the next entry: at least one command, at most what one entry may hold and
   * do.
   */
  takeForFlush(): Proposal[] {
    let bytes = 0;
    let versionsRead = 0;
    let count = 0;
    for (const { command, versions } of this.queue) {
      bytes += command.length;
      versionsRead += versions;
      if (count > 0 && (bytes > maxBatchBytes || versionsRead > sharedVersionsMax)) break;
      this.count(-command.length);
      count += 1;
    }
    return this.queue.splice(0, count);
  }

  /**
   * Returns a batch to the front of the queue, because the core has too many uncommitted entries.
   */
  putBack(batch: readonly Proposal[], uncommittedEntries: number): void {
    this.refusedAt = uncommittedEntries;
    this.queue.unshift(...batch);
    for (const { command } of batch) this.count(command.length);
  }

  track(index: LogIndex, term: Term, proposals: readonly Proposal[], now: number): void {
    // This member proposed another entry at this index in an earlier term. That entry has left its
    // log, so its outcome will never be known here.
    for (const { settle } of this.inFlight.get(index)?.proposals ?? []) settle({ type: 'unknown' });
    this.pacing.onFlushed(arrivalsOf(proposals));
    for (const proposal of proposals) proposal.proposed = true;
    this.hasTraced ||= proposals.some(({ sender }) => sender?.traceparent);
    this.inFlight.set(index, { term, since: now, committedAt: null, proposals, appended: false });
  }

  /** Called when the core has appended these entries to this leader's log. */
  appended(entries: readonly Entry[]): void {
    for (const { index, term } of entries) {
      const entry = this.inFlight.get(index);
      if (entry?.term === term) entry.appended = true;
    }
  }

  /** The spans of the commands in these messages. */
  tracedIn(messages: readonly Message[]): string[] {
    if (!this.hasTraced) return [];
    const entries = messages.flatMap((message) =>
      message.type === 'append' ? message.entries : [],
    );
    const commands = entries.flatMap(({ index }) => this.inFlight.get(index)?.proposals ?? []);
    return commands.flatMap(({ sender }) => sender?.traceparent || []);
  }

  /** Called if the entry is committed, but later turns apply the rest of it. */
  leftCommitted({ index }: Entry, now: number): void {
    const entry = this.inFlight.get(index);
    if (entry) entry.committedAt ??= now;
  }

  /** Whether any request here waits for the outcome of the entry at this index. */
  awaits({ index }: Entry): boolean {
    return this.inFlight.has(index);
  }

  /**
   * Called when the entry (index, term) has been applied with these results, whichever leader
   * committed it.
   */
  settle(index: LogIndex, term: Term, results: readonly unknown[], now: number): void {
    const entry = this.inFlight.get(index);
    if (!entry) return;
    this.inFlight.delete(index);
    if (entry.term === term) this.pacing.onCompleted(now - entry.since);
    const applyMs = now - (entry.committedAt ?? now);
    for (const [at, proposal] of entry.proposals.entries()) {
      // If another leader's entry has this index, the outcome is unknown: a deposed leader's entry
      // is never reported as dropped (consensus rule 1).
      const queueMs = entry.since - proposal.queuedAt;
      const applied = { type: 'applied', at, results, queueMs, applyMs } as const;
      proposal.settle(entry.term === term ? applied : { type: 'unknown' });
    }
  }

  /**
   * Settles the entries up to `index` as unknown, because this member has stopped or a snapshot has
   * skipped them.
   */
  abandon(index: LogIndex = Number.POSITIVE_INFINITY): void {
    for (const [at, { proposals }] of [...this.inFlight]) {
      if (at > index) continue;
      this.inFlight.delete(at);
      for (const proposal of proposals) proposal.settle({ type: 'unknown' });
    }
  }

  /**
   * Called if this member is not the leader, so commands that have not reached the core's log were
   * certainly not proposed. This also covers entries that the core withheld: after a leader's
   * storage was rolled back, another entry may arrive with the same index and term.
   */
  failQueue(): void {
    this.count(-this.queueBytes);
    for (const proposal of this.queue.splice(0)) proposal.settle({ type: 'notProposed' });
    for (const [index, { appended, proposals }] of this.inFlight) {
      if (appended) continue;
      this.inFlight.delete(index);
      for (const proposal of proposals) proposal.settle({ type: 'notProposed' });
    }
  }

  /**
   * Called when the storage refuses writes. `lastIndex` is the end of the log on disk, so later
   * entries were never written.
   */
  refuse(lastIndex: LogIndex, error: WriteRefusal): void {
    const refused = this.queue.splice(0);
    this.count(-this.queueBytes);
    for (const [index, { proposals }] of this.inFlight) {
      if (index <= lastIndex) continue;
      this.inFlight.delete(index);
      refused.push(...proposals);
    }
    for (const { settle } of refused) settle({ type: 'refused', error });
  }

  /** Refuses the queued commands that cannot be applied without a time. */
  refuseUndated(needsTime: (command: Uint8Array) => boolean, error: EtcdErrorName): void {
    for (const proposal of this.queue.filter(({ command }) => needsTime(command))) {
      this.withdraw(proposal);
      proposal.settle({ type: 'refused', error });
    }
  }

  /** Removes a queued command whose client has stopped waiting. */
  withdraw(proposal: Proposal): void {
    const at = this.queue.indexOf(proposal);
    if (at === -1) return;
    this.queue.splice(at, 1);
    this.count(-proposal.command.length);
  }
}
