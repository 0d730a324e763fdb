/**
 * Connects the queues of commands and reads to the core. Each queue is flushed when
 * pacing allows it (queues/pacing.ts), and its requests are settled when the core has the flush's
 * outcome. An entry carries a time only if a majority agrees with the leader's clock (consensus rule 21).
 */
import { encodeBatch, withTime } from '../../kv/common/batch.ts';
import type { RaftCore } from '../../raft/core.ts';
import type { Effects, Entry } from '../../raft/types.ts';
import type { Component } from '../component.ts';
import type { KeyExpiry } from '../leases/key-expiry.ts';
import type { Clock } from '../platform.ts';
import type { Proposals } from '../queues/proposals.ts';
import type { ReadQueue } from '../queues/reads.ts';
import type { Applied } from '../storage/member-storage.ts';

interface Member {
  readonly core: RaftCore;
  readonly machine: { readonly appliedIndex: number };
  readonly leases: { readonly keys: KeyExpiry };
  readonly mayRead: boolean;
  readonly rules: number;
}

export class QueueFlusher implements Component {
  private readonly member: Member;
  private readonly platform: Clock;
  private readonly proposals: Proposals;
  private readonly reads: ReadQueue;

  constructor(member: Member, platform: Clock, proposals: Proposals, reads: ReadQueue) {
    this.member = member;
    this.platform = platform;
    this.proposals = proposals;
    this.reads = reads;
  }

  /**
   * An entry's timestamp is the time of its append, even if the core withheld it. After a restart, the TTL of a
   * grant may count from that timestamp (leases/clock.ts).
   */
  readonly restamp = (data: Uint8Array): Uint8Array =>
    this.member.leases.keys.clockCheck.verdict === 'agreed'
      ? withTime(data, this.platform.wallTime())
      : data;

  /** Called when the core has appended these entries to the log. */
  appended(entries: readonly Entry[]): void {
    if (this.leads) this.proposals.appended(entries);
  }

  /** Passes the due batches of commands and reads to the core. Returns false if there were none. */
  proposeQueued(): boolean {
    const now = this.platform.now();
    if (!this.leads) this.proposals.failQueue();
    if (!this.member.mayRead) this.reads.failQueue();
    const flushed = [this.leads && this.flushProposals(now), this.flushReads(now)];
    return flushed.includes(true);
  }

  /** Whether a turn would flush a queue now. */
  get isFlushDue(): boolean {
    const at = this.wakeAt();
    return at !== null && at <= this.platform.now();
  }

  private get leads(): boolean {
    return this.member.core.role === 'leader';
  }

  private flushProposals(now: number): boolean {
    const { core } = this.member;
    const at = this.proposals.flushAt(core.uncommittedEntries, now);
    if (at === null || now < at || core.isTransferring) return false;
    const { keys } = this.member.leases;
    // Read first, so that the verdict covers it.
    const timeMs = this.platform.wallTime();
    const verdict = keys.clockCheck.consult();
    if (verdict === 'disputed')
      this.proposals.refuseUndated((data) => keys.dependsOnDeadline(data), keys.clockCheck.error);
    if (verdict === 'unchecked' || !this.proposals.isWaiting) return false;
    const batch = this.proposals.takeForFlush();
    const commands = batch.map(({ command }) => command);
    const origin = {
      timeMs: verdict === 'agreed' ? timeMs : 0,
      isByOperator: (slot: number) => batch[slot]?.sender?.byOperator === true,
    };
    const result = core.propose(encodeBatch(commands, this.member.rules, origin), now);
    if (result.ok) this.proposals.track(result.index, result.term, batch, now);
    else this.proposals.putBack(batch, core.uncommittedEntries);
    return result.ok;
  }

  private flushReads(now: number): boolean {
    const at = this.reads.flushAt(now);
    if (at === null || now < at) return false;
    // The wall clock is read first. If it ticked after the steady one was read, it would seem to have been set back since.
    const runtimeTime = this.platform.runtimeTime();
    const batch = this.reads.takeForFlush(this.platform.now(), runtimeTime);
    if (!this.member.core.readIndex(batch, now)) this.reads.drop(batch);
    return true;
  }

  /**
   * Settles the commands that this turn has applied, and records the reads that it has confirmed.
   */
  settle({ committed, reads, droppedReads }: Effects, { results, left }: Applied): void {
    const now = this.platform.now();
    for (const entry of left) this.proposals.leftCommitted(entry, now);
    for (const { index, term } of committed.slice(0, committed.length - left.length))
      this.proposals.settle(index, term, results.get(index) ?? [], now);
    for (const { id, index } of reads) this.reads.confirm(id, index, now);
    for (const id of droppedReads) this.reads.drop(id);
  }

  afterTurn(): void {
    this.reads.settleUpTo(this.member.machine.appliedIndex);
  }

  wakeAt(): number | null {
    const { core } = this.member;
    const now = this.platform.now();
    const readsAt = this.reads.flushAt(now);
    const { clockCheck } = this.member.leases.keys;
    const awaitsCheck = clockCheck.isChecking && clockCheck.verdict === 'unchecked';
    const proposalsAt =
      this.leads && !core.isTransferring && !awaitsCheck
        ? this.proposals.flushAt(core.uncommittedEntries, now)
        : null;
    if (readsAt === null || proposalsAt === null) return readsAt ?? proposalsAt;
    return Math.min(readsAt, proposalsAt);
  }

  stop(): void {
    this.proposals.failQueue();
    this.proposals.abandon();
    this.reads.abandon();
  }
}
