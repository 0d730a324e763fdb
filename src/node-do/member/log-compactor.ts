/**
 * Deletes the start of the log after each turn, if the log is long and no follower needs that part.
 */
import type { RaftCore } from '../../raft/core.ts';
import type { Component } from '../component.ts';
import type { Clock } from '../platform.ts';
import type { MemberStorage } from '../storage/member-storage.ts';

export class LogCompactor implements Component {
  readonly writes = true;
  private readonly platform: Clock;
  private readonly core: RaftCore;
  private readonly storage: MemberStorage;
  private readonly runEmptyTurn: () => void;

  constructor(platform: Clock, core: RaftCore, storage: MemberStorage, runEmptyTurn: () => void) {
    this.platform = platform;
    this.core = core;
    this.storage = storage;
    this.runEmptyTurn = runEmptyTurn;
  }

  afterTurn(): void {
    const { core, storage } = this;
    if (storage.isSnapshotExpired) core.abandonSnapshot();
    if (storage.isSnapshotOutgrown(core.lastIndex)) core.snapshotOutgrown(this.platform.now());
    const target = storage.wantsCutTo(core.firstIndex, core.lastIndex);
    if (target === null) return;
    const start = core.compactTo(target);
    storage.cutLog(start, core.hasProbedFollowers);
    if (start && storage.isLogTooLong) this.scheduleNextTurn();
  }

  /**
   * Used before a defragmentation, because the log still holds the values of keys that were deleted
   * and compacted.
   */
  cutApplied(): void {
    const { core, storage } = this;
    storage.cutLog(core.compactTo(storage.machine.appliedIndex), core.hasProbedFollowers);
  }

  /** Removes what `cutApplied` has left of the entries that it cut. */
  eraseCut(): void {
    this.storage.eraseLogUpTo(this.core.firstIndex - 1);
  }

  /**
   * This member cannot lead until the log is shorter, and perhaps no other member can. No other
   * event may arrive then, so the compaction schedules its own next turn.
   */
  private scheduleNextTurn(): void {
    this.platform
      .yieldTurn()
      .then(this.runEmptyTurn)
      .catch(() => {});
  }
}
