/**
 * The durable part of a turn: writes the core's effects into the member's rows.
 *
 * One transaction holds all of it (docs/decisions/host.md): the hard state, snapshot chunks, the
 * log, the effects of committed entries, and the turn's other writes. If it throws, the core is
 * ahead of the disk, so the member must stop.
 */
import { maxVersionsPerEntry } from '../../common/protocol/limits.ts';
import { decodeBatch, rulesVersionOf } from '../../kv/common/batch.ts';
import type { CommandResult, StateMachine } from '../../kv/state-machine.ts';
import {
  defaultPackedLimits,
  defaultPageLimits,
  type PackedLimits,
  type PageLimits,
} from '../../kv/storage/limits.ts';
import type {
  BootState,
  Chunk,
  Effects,
  Entry,
  LogIndex,
  SnapshotMeta,
  Term,
} from '../../raft/types.ts';
import type { Counters } from '../counters.ts';
import type { CodeVersion, Platform } from '../platform.ts';
import { loadCleared, saveCleared } from './cleared-members.ts';
import { dataOf, isReplayable, isSlowPath } from './entries.ts';
import { type LeaderInstance, saveBoot } from './identity.ts';
import { LogStore } from './log-store.ts';
import { openMachine } from './open-machine.ts';
import { isExpired, newSnapshotId } from './snapshot-ids.ts';
import { recordCopy } from './witness.ts';

/** The results of the commands in each entry that a request here waits for. */
type Results = ReadonlyMap<LogIndex, readonly CommandResult[]>;

export interface Applied {
  readonly results: Results;
  /** Committed entries that are left for the next turn, because this turn has done enough. */
  readonly left: readonly Entry[];
  /**
   * The milliseconds spent applying, estimated from the work, because clocks stand still within a
   * turn.
   */
  readonly busyMs: number;
}

/** Is notified of applied entries, within the turn's transaction. */
export interface ApplyListener {
  /**
   * Whether any request here waits for this entry. The results of all other entries are dropped at
   * once.
   */
  awaits(entry: Entry): boolean;
  /** Called for each result, even if no request waits for it. */
  onResult(result: CommandResult): void;
  /** Called when the turn has applied all that it will. */
  onApplied(): void;
}

/** Limits that members need not agree on. Simulations make them small. */
export interface StorageLimits {
  readonly chunkBytesMax: number;
  readonly resultBytesMax: number;
  readonly workMax: number;
  /** Between two pages, the rest of a large command may be left to the next turn. */
  readonly pages: PageLimits;
  readonly logAfterSnapshotMax: number;
  readonly keptEntries: number;
  readonly keptBytes: number;
  readonly entriesPerCheck: number;
  readonly entriesPerCut: number;
  readonly bytesPerCut: number;
  readonly leadersLogBytesMax: number;
  readonly packedRowBytes: number;
  readonly packed: PackedLimits;
}

/** About this much work takes a millisecond. */
const workPerMs = maxVersionsPerEntry / 1_000;

export const defaultLimits: StorageLimits = {
  /** A chunk is read within one turn. peers/chunk-sender.ts limits how many are stored in one. */
  chunkBytesMax: 128 * 1024,
  /**
   * A turn stops applying when its entries' results have this many bytes. The last entry may add 32
   * MiB (Limits.entryReplyBytes). All awaited results are in memory together, so this limit is low.
   */
  resultBytesMax: 4 * 1024 * 1024,
  /**
   * A turn also stops after this much work, so that other members and tenants that share the thread
   * can run in between.
   */
  workMax: 5 * workPerMs,
  pages: defaultPageLimits,
  /** A snapshot is abandoned when the log after it has grown by this much. */
  logAfterSnapshotMax: 256 * 1024 * 1024,
  /** The log is compacted when it has twice this many entries, or twice this many bytes. */
  keptEntries: 2_048,
  keptBytes: 8 * 1024 * 1024,
  entriesPerCheck: 16,
  /**
   * About as much as one turn may delete, in rows and bytes: SQLite touches each of their pages.
   */
  entriesPerCut: 4_096,
  bytesPerCut: 64 * 1024 * 1024,
  /**
   * This is twice as much as a snapshot may retain. It fits into an object together with two sets
   * of a full tenant's tables (settings.ts).
   */
  leadersLogBytesMax: 512 * 1024 * 1024,
  /**
   * Log entries share a row of up to this many bytes, which fits into a database page. With 0, each
   * entry has its own row.
   */
  packedRowBytes: 4_000,
  packed: defaultPackedLimits,
};

/** The estimated size of a log row, without its data. */
const bytesPerLogRow = 32;

export class MemberStorage {
  readonly machine: StateMachine;
  readonly log: LogStore;
  private readonly platform: Platform;
  private readonly counters: Counters;
  private readonly boot: number;
  private readonly newestRules: number;
  readonly limits: StorageLimits;
  /** Whether this instance's boot number is durable, so that messages may be sent. */
  isBootSaved = false;
  private cutCheckedAt = 0;
  /** Up to this entry, the member replays its log after a restart without contacting a leader. */
  private notedCommit: LogIndex;
  /** Whether the log was too long for a leader at the last check. */
  isLogTooLong: boolean;
  /** The ID of an open snapshot that had already expired when this instance started. */
  private readonly expiredSnapshot: string | null;
  /** Set when a committed entry needs newer rules than this code knows. */
  private unknownVersion: number | null = null;
  /** The rules version of the last log entry that has one, or 0 if none has. */
  private tailVersion: number;
  /**
   * Later entries have only fast-path commands (src/kv/commands/entry-kinds.ts). The entries that this
   * instance found at its start are not inspected, so they count as slow-path entries.
   */
  private lastSlowPathIndex: LogIndex = Number.POSITIVE_INFINITY;

  constructor(
    platform: Platform,
    counters: Counters,
    code: CodeVersion,
    boot: number,
    limits: Partial<StorageLimits> = {},
    applied: LogIndex = 0,
  ) {
    this.platform = platform;
    this.limits = { ...defaultLimits, ...limits };
    this.counters = counters;
    this.boot = boot;
    this.newestRules = code.rules;
    const { pages, packed } = this.limits;
    this.machine = openMachine(platform.sql, { pages, packed }, code.rules, applied);
    this.notedCommit = this.machine.appliedIndex;
    const isBatch = (data: Uint8Array) => decodeBatch(data).rulesVersion > 0;
    this.log = new LogStore(platform.sql, this.limits.packedRowBytes, isBatch);
    this.tailVersion = this.readTailVersion();
    this.isLogTooLong = this.log.rows.bytes() > this.limits.leadersLogBytesMax;
    const id = this.machine.snapshot?.id;
    this.expiredSnapshot = id !== undefined && isExpired(id, platform) ? id : null;
  }

  bootState(leaderInstance: LeaderInstance | null): BootState {
    const { receiving } = this.machine;
    const log = this.log.boot(leaderInstance);
    this.lastSlowPathIndex = log.last.index;
    const hasLeases = log.configurations.some(({ configuration }) => configuration.readLeaseMs);
    return {
      ...log,
      cleared: hasLeases ? loadCleared(this.platform.sql, log.hardState.term) : [],
      applied: this.machine.appliedIndex,
      receiving: receiving && { id: receiving.id, cursor: receiving.cursor ?? '' },
      canApply: this.canLead,
    };
  }

  /**
   * A leader keeps the log entries that a responsive follower still lacks. If they fill its object,
   * it can write nothing, but it still serves reads and so counts as healthy. So it stops leading
   * long before that, and compacts its log as a follower does, without regard to others. The quota
   * limits everything else in the object (settings.ts).
   */
  get canLead(): boolean {
    return this.canApply && !this.isLogTooLong;
  }

  /**
   * Versions in a log never decrease, so the last entry has the newest. A leader must not write an
   * older version than its state has, so this code must support that one too (consensus rule 8).
   */
  private get canApply(): boolean {
    return this.unknownVersion === null && this.rulesFloor <= this.newestRules;
  }

  /**
   * Becomes false once a committed entry could not be applied, because reads here would then be
   * stale.
   */
  get canServe(): boolean {
    return this.unknownVersion === null;
  }

  /**
   * A leader must not write an older version, because its log or its state already has this one.
   */
  get rulesFloor(): number {
    return Math.max(1, this.machine.rulesVersion, this.tailVersion);
  }

  /** Whether an unapplied entry may change more than keys and stored responses in memory. */
  get isUrgent(): boolean {
    return this.machine.appliedIndex < this.lastSlowPathIndex;
  }

  /** `committed` is this member's commit index. `extraWrite` runs in the same transaction. */
  carryOut(
    effects: Effects,
    committed: LogIndex,
    extraWrite: (() => void) | null,
    listener: ApplyListener,
  ): Applied {
    let applied: Applied = { results: new Map(), left: [], busyMs: 0 };
    this.lastSlowPathIndex = effects.append.findLast(isSlowPath)?.index ?? this.lastSlowPathIndex;
    const leaderInstance = this.log.newLeaderInstanceIn(effects.hardState);
    const sends = effects.messages.length > 0 || effects.append.length > 0;
    const savesBoot = leaderInstance !== null || (sends && !this.isBootSaved);
    if (!savesBoot && !extraWrite && !this.writes(effects)) return applied;
    // A restart replays the entries noted as committed without notifying the listener, which must
    // see lease changes first.
    const noted = this.isUrgent ? Math.min(committed, this.machine.appliedIndex) : committed;
    const work = () => {
      // The boot number must be durable before the instance's first message.
      if (savesBoot) saveBoot(this.platform.sql, this.boot, leaderInstance);
      if (effects.abandonReception) this.machine.abandonReceive();
      this.receive(effects);
      if (effects.cleared) saveCleared(this.platform.sql, effects.cleared);
      this.log.persist(effects, this.platform.wallTime(), noted);
      applied = this.apply(effects.committed, listener);
      listener.onApplied();
      this.saveProgress(effects.committed);
      if (effects.closeSnapshot) this.closeSnapshot();
      extraWrite?.();
    };
    if (!savesBoot && !extraWrite && this.needsNoRollback(effects)) this.platform.write(work);
    else this.platform.transaction(work);
    if (this.machine.isSavingDue) this.platform.transaction(() => this.machine.saveProgress());
    if (savesBoot) this.isBootSaved = true;
    if (effects.append.length > 0) this.notedCommit = noted;
    this.updateTailVersion(effects);
    return applied;
  }

  /**
   * The storage may refuse a write halfway through a turn, and the reloaded member
   * starts from what was written. It tolerates new log entries that were not sent, and fast-path
   * commands are applied in memory. So a turn that writes nothing else needs no rollback.
   */
  private needsNoRollback(effects: Effects): boolean {
    const { hardState, chunks, truncateFrom, append, committed } = effects;
    if (hardState || truncateFrom !== null || chunks.length > 0) return false;
    if (effects.abandonReception || effects.closeSnapshot || effects.cleared) return false;
    if (append.some(({ payload }) => payload.type === 'configuration')) return false;
    // The first entry of newer rules may write a record.
    if (committed.some((entry) => rulesVersionOf(dataOf(entry)) > this.machine.rulesVersion))
      return false;
    const [first] = committed;
    return !first || (first.index > this.lastSlowPathIndex && this.machine.canSkipTransaction);
  }

  private writes(effects: Effects): boolean {
    const { hardState, chunks, truncateFrom, append, committed, closeSnapshot } = effects;
    const applies = committed.length > 0 && this.unknownVersion === null;
    const changesLog = truncateFrom !== null || append.length > 0;
    if (effects.abandonReception || effects.cleared) return true;
    return hardState !== null || chunks.length > 0 || changesLog || applies || closeSnapshot;
  }

  private receive({ chunks }: Effects): void {
    for (const { id, first, data, next, install } of chunks) {
      const { machine } = this;
      const ready = !first || machine.beginReceive(id);
      const cursor = machine.receiving?.cursor ?? '';
      const receipt = ready ? machine.receiveChunk(id, cursor, data, next) : 'not ready';
      if (receipt !== 'received') throw new Error(`chunk of snapshot ${id}: ${receipt}`);
      if (!install) continue;
      machine.install();
      recordCopy(this.platform.sql, machine.revision);
      this.log.reset(install);
      this.log.forgetSnapshot();
      const { rulesVersion } = machine;
      this.unknownVersion = rulesVersion > this.newestRules ? rulesVersion : null;
    }
  }

  private apply(entries: readonly Entry[], listener: ApplyListener): Applied {
    const results = new Map<LogIndex, readonly CommandResult[]>();
    if (this.unknownVersion !== null) return { results, left: [], busyMs: 0 };
    let count = 0;
    let resultBytes = 0;
    let work = 0;
    for (const entry of entries) {
      if (resultBytes >= this.limits.resultBytesMax || work >= this.limits.workMax) break;
      const { index } = entry;
      const outcome = this.machine.applyPart(index, dataOf(entry), this.limits.workMax - work);
      if (!outcome.ok) {
        this.unknownVersion = outcome.unknownVersion;
        break;
      }
      work += outcome.work;
      // The next turn continues this entry.
      if (outcome.ok === 'unfinished') break;
      if (listener.awaits(entry)) results.set(index, outcome.results);
      for (const result of outcome.results) listener.onResult(result);
      resultBytes += outcome.bytes;
      count += 1;
      this.counters.entriesApplied += 1;
    }
    // This instance does not retry entries that its code cannot apply.
    const left = this.unknownVersion === null ? entries.slice(count) : [];
    return { results, left, busyMs: work / workPerMs };
  }

  /** Saves the progress if this turn has applied an entry that a restart could not apply again. */
  private saveProgress(committed: readonly Entry[]): void {
    const { machine } = this;
    const last = Math.min(machine.appliedIndex, this.lastSlowPathIndex);
    if (committed.some((entry) => entry.index <= last && !isReplayable(entry)))
      machine.saveProgress();
    else machine.saveProgressIfRequired();
  }

  /** Writes all applied changes into the tables. */
  saveForIdle(): void {
    this.platform.transaction(() => this.machine.saveForIdle());
  }

  /** Whether the member would lack applied changes after a restart, until a leader confirms them. */
  get lacksCommitNote(): boolean {
    return this.notedCommit < this.machine.appliedIndex && this.machine.unsaved > 0;
  }

  saveCommitNote(): void {
    this.platform.transaction(() => this.log.rows.noteCommitted(this.machine.appliedIndex));
    this.notedCommit = this.machine.appliedIndex;
  }

  private updateTailVersion({ append, truncateFrom, chunks }: Effects): void {
    const last = append.findLast(({ payload }) => payload.type === 'data')?.payload;
    if (last?.type === 'data') this.tailVersion = rulesVersionOf(last.data);
    else if (truncateFrom !== null || chunks.length > 0) this.tailVersion = this.readTailVersion();
  }

  private readTailVersion(): number {
    const data = this.log.rows.lastData(this.machine.appliedIndex + 1);
    return data ? rulesVersionOf(data) : 0;
  }

  /**
   * Called when the first chunk of a snapshot arrives. Rows of another snapshot, or of a conversion, may be
   * in the way, and are deleted first.
   */
  prepareForSnapshot(): 'ready' | 'notYet' {
    this.machine.cancelConversion();
    return this.machine.canReceive ? 'ready' : 'notYet';
  }

  /** Opens a snapshot of what is applied now. */
  openSnapshot(term: Term): SnapshotMeta {
    const id = newSnapshotId(this.platform);
    const index = this.machine.appliedIndex;
    const meta = { id, index, term, configuration: this.log.configurationAt(index) };
    this.platform.transaction(() => {
      this.closeSnapshot();
      this.machine.openSnapshot(id);
      this.log.saveSnapshot(meta);
    });
    return meta;
  }

  private closeSnapshot(): void {
    this.machine.closeSnapshot();
    this.log.forgetSnapshot();
  }

  /**
   * Whether the open snapshot had expired when this instance started, and has not been replaced
   * since.
   */
  get isSnapshotExpired(): boolean {
    const { snapshot } = this.machine;
    return snapshot !== null && snapshot.id === this.expiredSnapshot;
  }

  /**
   * An open snapshot retains the log after it, and old versions. So the length of that log is
   * limited, like the snapshot's age. Uncommitted entries do not count, because they may wait for
   * the very follower that needs the snapshot.
   */
  isSnapshotOutgrown(lastIndex: LogIndex): boolean {
    const { snapshot, appliedIndex } = this.machine;
    const { entriesPerCheck, logAfterSnapshotMax } = this.limits;
    if (!snapshot || lastIndex < this.cutCheckedAt + entriesPerCheck) return false;
    const bytes = this.log.rows.bytesAfter(snapshot.appliedIndex);
    return (
      bytes > logAfterSnapshotMax &&
      bytes - this.log.rows.bytesAfter(appliedIndex) > logAfterSnapshotMax
    );
  }

  /** Returns null if the snapshot is closed. */
  readChunk(id: string, cursor: string, bytesMax: number): Chunk | null {
    return this.machine.readChunk(id, cursor, bytesMax);
  }

  /**
   * The size that the quota counts: the database without the log, plus unsaved changes. The log has
   * its own limit. This is an estimate, because the log and the state may share a page.
   */
  stateBytes(entries: number): number {
    const logBytes = this.log.rows.bytes() + entries * bytesPerLogRow;
    return this.machine.countedBytes(Math.max(0, this.platform.databaseBytes() - logBytes));
  }

  /** Returns the index up to which the log should be compacted, or null if it is small enough. */
  wantsCutTo(firstIndex: LogIndex, lastIndex: LogIndex): LogIndex | null {
    const { entriesPerCheck, entriesPerCut, keptBytes, keptEntries } = this.limits;
    // A check reads two rows, so not every turn makes one.
    const isChecked = lastIndex < this.cutCheckedAt + entriesPerCheck;
    if (isChecked && lastIndex >= this.cutCheckedAt && !this.isLogTooLong) return null;
    this.cutCheckedAt = lastIndex;
    const { appliedIndex } = this.machine;
    const count = lastIndex - firstIndex + 1;
    const bytes = this.log.rows.bytesAfter(firstIndex - 1);
    this.isLogTooLong = bytes > this.limits.leadersLogBytesMax;
    if (count <= 2 * keptEntries && bytes <= 2 * keptBytes) return null;
    const byCount = lastIndex - keptEntries;
    // By bytes, the target is half of the applied entries, so that a few compactions come close
    // without a search.
    const byBytes = firstIndex + Math.floor((appliedIndex - firstIndex) / 2);
    const target = count > 2 * keptEntries ? byCount : byBytes;
    const last = Math.min(target, appliedIndex, firstIndex - 1 + entriesPerCut);
    return this.withinOneCut(firstIndex, last, bytes);
  }

  /** A log that could not be compacted for a long time may hold gigabytes. */
  private withinOneCut(firstIndex: LogIndex, target: LogIndex, bytes: number): LogIndex {
    let last = target;
    while (last > firstIndex && bytes - this.log.rows.bytesAfter(last) > this.limits.bytesPerCut)
      last = firstIndex + Math.floor((last - firstIndex) / 2);
    return last;
  }

  /**
   * `start` is null if some member may still need the whole log. A leader that has just woken does
   * not know the followers' progress (`knowsFollowers`), and may sleep again before the next check.
   * So the next turn checks again, or else the log would never be compacted.
   */
  cutLog(start: BootState['logStart'] | null, knowsFollowers: boolean): void {
    if (start === null) {
      if (!knowsFollowers) this.cutCheckedAt = 0;
      return;
    }
    this.platform.transaction(() => {
      // This comes first, because in a full object it frees the space that saving the progress
      // needs.
      this.log.compact(start);
      this.machine.saveProgress();
    });
  }

  /** The log must already start after this entry. */
  eraseLogUpTo(start: LogIndex): void {
    this.platform.transaction(() => this.log.rows.eraseUpTo(start));
  }
}
