/**
 * The replicated state machine: etcd's keys, revisions and transactions on SQLite.
 *
 * A pure function of (state, entry): members that apply the same entries hold the same rows and
 * give the same results, however the entries are spread over turns and lives. Apply never fails; an
 * expected error is a result. It opens no transaction: the host wraps a turn in one, calls
 * `saveProgress` at its end, and drops this object together with the transaction when one throws.
 *
 * It is long because it is the one interface of this folder. Most methods only call the module that
 * decides.
 */
import { checkRange, checkTxn, isReadOnlyTxn } from '../api/checks.ts';
import type { EtcdErrorName } from '../api/errors.ts';
import type { Command, MemberRecord } from '../api/gen/command_pb.js';
import type { KeyChanges, ReadChanges, Revert } from '../api/gen/history_pb.js';
import type { RangeRequest, RangeResponse, TxnRequest, TxnResponse } from '../api/gen/rpc_pb.js';
import type { AuditPage, ReadAudit } from '../api/gen/tenant_pb.js';
import { Alarms } from './alarms.ts';
import { type Answers, applyCommands, takesRuns } from './apply.ts';
import { Auth } from './auth/auth.ts';
import type { Needs } from './auth/needs.ts';
import { type Caller, permit } from './auth/permit.ts';
import { rightsOf } from './auth/rights.ts';
import {
  currentRulesVersion,
  type DecodedBatch,
  decodeBatch,
  historyRulesVersion,
} from './batch.ts';
import type { Bounds } from './bounds.ts';
import { Browse } from './browse.ts';
import { readChanges } from './change-log.ts';
import { downgradeRefusal } from './downgrade.ts';
import { encodeEvent, previousOf } from './events.ts';
import { logicalHash } from './hash.ts';
import { type KeptValues, keptValues } from './kept-values.ts';
import { type HashedHistory, type HashedKeys, historyHash, keysHash } from './keys-hash.ts';
import { follow, lateRowsMax, putsOf, rowsOf } from './late-progress.ts';
import { type Lease, type LeaseChanges, Leases } from './leases.ts';
import { memberRecords } from './members.ts';
import { isAnswered } from './once.ts';
import { OpenSnapshots } from './open-snapshots.ts';
import type { Position } from './position.ts';
import { rangeAt, unboundedVisits } from './range.ts';
import type { NewestVersion } from './recent-reads.ts';
import { RecentVersions } from './recent-versions.ts';
import { type Receipt, type Receiving, Reception } from './reception.ts';
import { notInBackups, Records } from './records.ts';
import { header, ReplyBudget } from './reply.ts';
import { type LookedAt, lookAtRevert } from './revert.ts';
import { readAhead } from './run.ts';
import {
  createPackedTables,
  createTables,
  dropTables,
  hasMoved,
  loadStored,
  type Progress,
  storePacked,
  storeProgress,
  tablesExist,
} from './schema.ts';
import { type Chunk, type SnapshotMeta, SnapshotSource } from './snapshot.ts';
import type { Sql } from './sql.ts';
import { keepTimes } from './stamp.ts';
import { defaultLimits, failure, type Limits, type Outcome, type Store } from './store.ts';
import { SetSql } from './table-sets.ts';
import { auditPage } from './tenant/audit.ts';
import { Settings } from './tenant/settings.ts';
import { Tokens } from './tenant/tokens.ts';
import { checkPath, decide, executeRead } from './txn.ts';
import { type UsualCommand, usualCommandIn } from './usual-command.ts';
import { countAttached, detachOld, keysInReply } from './versions/attachments.ts';
import { type Change, type ChangePage, changePage } from './versions/change-page.ts';
import { compactionPending, compactStep } from './versions/compaction.ts';
import { Counts } from './versions/counts.ts';
import { newestOf } from './versions/newest.ts';
import { Packing } from './versions/packing.ts';
import { pastFault, revisionAt } from './versions/revision-times.ts';
import { hasVersions, takeBack } from './versions/rows.ts';
import { versionsLookedAt, versionsReadBy } from './work.ts';

export type { CommandResponse, CommandResult } from './apply.ts';
export type { Lease, LeaseChanges } from './leases.ts';
export type RangeResult = Outcome<RangeResponse>;
export type TxnResult = Outcome<TxnResponse>;

export type Applied =
  | ({
      readonly ok: true;
      /**
       * The work of this call: rows read in ranges, and ten for each row written. Members differ in
       * it.
       */
      readonly work: number;
    } & Answers)
  /** The entry needs newer code. It was not applied, and no later entry may be. */
  | { readonly ok: false; readonly unknownVersion: number };

/** `applyPart` has not finished the entry, and nothing of it is visible. */
export interface Unfinished {
  readonly ok: 'unfinished';
  /** As in `Applied`. */
  readonly work: number;
}

/** `data`: an encoded EntryBatch, or empty. */
export interface LogEntry {
  readonly index: number;
  readonly data: Uint8Array;
}

/** Rows of kv_snapshot. */
const memberSlot = 1;
const backupSlots = [2, 3, 4, 5] as const;
const packingSlot = 6;

export class StateMachine {
  private readonly store: Store;
  private readonly source: SnapshotSource;
  /** Slots for snapshots of clients (docs/backups.md): as many as may be open at a time. */
  readonly backups: readonly SnapshotSource[];
  private readonly packing: Packing;
  private readonly reception: Reception;
  private readonly newestRules: number;
  private saved: Progress;
  /** What the next life would have to read to find the progress by itself; Infinity: it could not. */
  private lateRows = 0;
  /** The rest of the entry that is being applied. */
  private applying: Generator<void, Answers> | null = null;
  /** A crash or a refused write has interrupted entries and left rows of them. */
  private holdsUnfinished: boolean;

  private constructor(store: Store, newestRules: number) {
    this.store = store;
    this.newestRules = newestRules;
    const save = () => this.saveProgress();
    this.source = new SnapshotSource(store, memberSlot, save);
    this.backups = backupSlots.map((slot) => new SnapshotSource(store, slot, save, notInBackups));
    this.packing = new Packing(store, packingSlot, save);
    this.reception = new Reception(store, this.packing);
    this.saved = { ...store.progress };
    this.holdsUnfinished = hasVersions(store.sql, store.progress.revision + 1);
  }

  /** Whether `create` has ever been called here. Reads only. */
  static exists(sql: Sql): boolean {
    return tablesExist(sql);
  }

  /**
   * The empty state: revision 1, nothing applied. `rulesVersion`: the newest rules that all members know.
   * `isPacked`: rows hold many versions (packed/packed.ts).
   */
  static create(sql: Sql, rulesVersion = currentRulesVersion, isPacked = false): void {
    const hasTimes = rulesVersion >= historyRulesVersion;
    createTables(sql, hasTimes);
    if (!isPacked || !hasTimes) return;
    createPackedTables(sql);
    storePacked(sql);
  }

  /** Forgets the state, so that `create` can begin another one. */
  static destroy(sql: Sql): void {
    dropTables(sql);
  }

  /**
   * Reads a few rows and writes nothing. Throws if the store has another schema version than this
   * code.
   */
  static open(
    sql: Sql,
    limits: Partial<Limits> = {},
    rulesVersion = currentRulesVersion,
  ): StateMachine {
    const { progress, activeSet, hasTimes, isPacked } = loadStored(sql);
    const allLimits = { ...defaultLimits, ...limits };
    const setSql = new SetSql(sql, activeSet, isPacked ? allLimits.packed : null);
    setSql.packed?.open(progress.revision);
    const snapshots = new OpenSnapshots();
    const records = new Records(setSql, snapshots);
    const store = {
      sql: setSql,
      leases: new Leases(setSql, snapshots),
      records,
      snapshots,
      auth: new Auth(records, progress),
      alarms: new Alarms(records),
      tokens: new Tokens(records),
      settings: new Settings(records),
      counts: new Counts(),
      recent: new RecentVersions(),
      hashed: { history: null },
      detached: [],
      stamp: { time: null, who: '' },
      times: { areKept: hasTimes },
      progress,
      limits: allLimits,
    };
    return new StateMachine(store, rulesVersion);
  }

  /**
   * Finds what an earlier life has applied after `saveProgressLate`. `read` returns up to so many entries
   * from an index on. Reads only.
   */
  findProgress(read: (from: number, atMost: number) => Iterable<LogEntry>): void {
    if (!this.holdsUnfinished) return;
    const { store } = this;
    for (const { index, data } of read(this.appliedIndex + 1, lateRowsMax)) {
      const { revision } = this;
      if (!follow(store, index, decodeBatch(data))) break;
      this.lateRows += rowsOf(this.revision - revision);
    }
    this.holdsUnfinished = hasVersions(store.sql, this.revision + 1);
  }

  /** Version of the rules of the last entry applied; 0 before the first. */
  get rulesVersion(): number {
    return this.store.progress.rulesVersion;
  }

  /**
   * Entries with only usual commands are applied in memory, and the tables get them later. The next life
   * applies them again.
   */
  get savesLate(): boolean {
    return this.store.sql.packed !== null;
  }

  /** How many changes are in no table yet. */
  get unsaved(): number {
    return this.store.sql.packed?.unsaved ?? 0;
  }

  /** The quota counts the database and unsaved changes, but not the copies in pages. */
  countedBytes(databaseBytes: number): number {
    const { packed } = this.store.sql;
    if (!packed) return databaseBytes;
    return Math.max(0, databaseBytes - packed.backlog.pageBytes) + packed.unsavedBytes;
  }

  /** To apply these changes again, the next life would read a page for nearly each. */
  get hasManyPages(): boolean {
    return this.store.sql.packed?.pages.areMany ?? false;
  }

  /** The next life would have much to read, unless `saveAtRest` is called. */
  get isRestDue(): boolean {
    return this.store.sql.packed?.isRestDue ?? false;
  }

  get appliedIndex(): number {
    return this.store.progress.appliedIndex;
  }

  get revision(): number {
    return this.store.progress.revision;
  }

  /** -1 before the first compaction. */
  get compactRevision(): number {
    return this.store.progress.compactRevision;
  }

  /**
   * Applies the entry at `index`, the one after `appliedIndex`. `data` is an encoded EntryBatch;
   * empty for an entry that carries no commands (a new leader's, a change of membership).
   */
  apply(index: number, data: Uint8Array): Applied {
    for (;;) {
      const applied = this.applyPart(index, data, Number.POSITIVE_INFINITY);
      if (applied.ok !== 'unfinished') return applied;
    }
  }

  /** Data of entries that are applied next. Reading their keys together takes less time. */
  readAhead(entries: readonly Uint8Array[]): void {
    const commands = entries.flatMap((data) => decodeBatch(data).commands).map(usualCommandIn);
    readAhead(
      this.store,
      commands.filter((command) => command !== null),
    );
  }

  /**
   * Like `apply`, but stops a large command after about `workMax`. The next call, with the same
   * entry, continues it, and may be in another transaction. Reads see the state before the entry
   * until the last call. After a crash between two calls the entry begins again.
   */
  applyPart(index: number, data: Uint8Array, workMax: number): Applied | Unfinished {
    const { progress, sql } = this.store;
    if (index !== progress.appliedIndex + 1) {
      throw new Error(`kv: entry ${index} does not follow ${progress.appliedIndex}`);
    }
    if (!this.applying) {
      const batch = data.length > 0 ? decodeBatch(data) : null;
      if (batch && (batch.rulesVersion < 1 || batch.rulesVersion > this.newestRules))
        return { ok: false, unknownVersion: batch.rulesVersion };
      this.applying = this.applySteps(index, batch);
    }
    const workBefore = sql.work;
    for (;;) {
      const step = this.applying.next();
      const work = sql.work - workBefore;
      if (step.done) {
        this.applying = null;
        progress.appliedIndex = index;
        return { ok: true, ...step.value, work };
      }
      if (work >= workMax) return { ok: 'unfinished', work };
    }
  }

  private *applySteps(index: number, batch: DecodedBatch | null): Generator<void, Answers> {
    const { progress, stamp, detached } = this.store;
    const { packed, writes } = this.store.sql;
    if (this.holdsUnfinished) yield* takeBack(this.store, this.revision + 1);
    this.holdsUnfinished = false;
    if (!batch) {
      if (!packed) this.lateRows = Number.POSITIVE_INFINITY;
      return { results: [], bytes: 0 };
    }
    const puts = packed ? 0 : putsOf(this.store, batch);
    const { revision } = this;
    progress.rulesVersion = batch.rulesVersion;
    if (batch.rulesVersion >= historyRulesVersion) keepTimes(this.store);
    // A new leader's clock may be behind that of the one before.
    if (batch.timeMs > 0) progress.timeMs = Math.max(progress.timeMs, batch.timeMs);
    stamp.time = batch.timeMs > 0 ? progress.timeMs : null;
    const answers = yield* applyCommands(this.store, batch, index);
    if (packed) {
      // The next life applies the entry again, so it may have written nothing else.
      if (this.store.sql.writes !== writes) this.lateRows = Number.POSITIVE_INFINITY;
      return answers;
    }
    const isFound = puts > 0 && this.revision === revision + puts && detached.length === 0;
    // At the end, because the row may be saved between two parts of an entry.
    this.lateRows += isFound ? rowsOf(puts) : Number.POSITIVE_INFINITY;
    return answers;
  }

  /**
   * Writes the row of progress if anything has changed. Called once per turn, in its transaction.
   */
  saveProgress(): void {
    const { detached, sql, progress, times } = this.store;
    if (!hasMoved(this.saved, progress)) return;
    sql.packed?.save(progress);
    storeProgress(sql.common, progress, times.areKept);
    this.saved = { ...progress };
    this.lateRows = 0;
    // An unfinished change may seem to have deleted a key, and be taken back.
    if (this.applying || this.holdsUnfinished) return;
    for (const attachment of detached.splice(0)) detachOld(sql, attachment);
  }

  /** Also leaves the next life little to read. */
  saveAtRest(): void {
    this.saveProgress();
    this.store.sql.packed?.rest(this.store.progress);
  }

  /**
   * Leaves the row for later if the next life finds the progress without it (late-progress.ts). Until then the
   * host keeps the log from the saved entry on.
   */
  saveProgressLate(): void {
    if (this.lateRows > lateRowsMax) this.saveProgress();
  }

  /**
   * So many changes are in memory only that `saveProgress` should write them, in a transaction. Never
   * without packed rows.
   */
  get isSavingDue(): boolean {
    return this.store.sql.packed?.isSavingDue ?? false;
  }

  /**
   * Whether a turn that applies only usual commands may break off anywhere. What it leaves are rows
   * above the revision: nobody reads them, and the next life takes them back.
   */
  get mayBreakOff(): boolean {
    return takesRuns(this.store);
  }

  /**
   * The budget for the reply of one read; `bytesMax` 0: as much as any reply may have. The caller
   * sees there how much is in memory.
   */
  newReply(bytesMax = 0): ReplyBudget {
    const { replyBytes } = this.store.limits;
    return new ReplyBudget(bytesMax === 0 ? replyBytes : Math.min(bytesMax, replyBytes));
  }

  /**
   * Reads at the revision at which the first step runs. Yields between pages. The caller may apply
   * entries and compact in between, and may drop the generator at any time. Without `withCount`,
   * only keys that had to be read are counted, so a page of a large range costs only a page.
   */
  *range(
    request: RangeRequest,
    withCount = true,
    reply = this.newReply(),
  ): Generator<void, RangeResult> {
    const fault = checkRange(request);
    if (fault) return failure(fault);
    const { store } = this;
    const visits = unboundedVisits();
    return yield* rangeAt(store, request, store.progress.revision, reply, visits, withCount);
  }

  /** Reads for people who look through the tenant. */
  get browse(): Browse {
    return new Browse(this.store);
  }

  /**
   * Single keys as they are now, with their values, in the order of `keys`. Null: the key does not
   * exist. The caller limits how much is read at once.
   */
  newest(keys: readonly Uint8Array[]): (NewestVersion | null)[] {
    return newestOf(this.store, keys, this.applying === null);
  }

  /** Runs a transaction that only reads, without a log entry and at one revision, like `range`. */
  *readTxn(request: TxnRequest, reply = this.newReply()): Generator<void, TxnResult> {
    const fault = checkTxn(request);
    if (fault) return failure(fault);
    if (!isReadOnlyTxn(request)) throw new Error('kv: readTxn was given one that writes');
    const { store } = this;
    const rev = store.progress.revision;
    const path = yield* decide(store, request, rev, unboundedVisits());
    if (path === 'TooManyVisits') return failure(path);
    // The compares have read this revision. A compaction meanwhile may have removed some of it.
    if (rev < store.progress.compactRevision) return failure('Compacted');
    const refused = checkPath(store, path);
    if (refused) return failure(refused);
    const outcome = yield* executeRead(store, path, rev, reply);
    if (outcome.ok) outcome.response.header = header(rev);
    return outcome;
  }

  /**
   * What a write would cost when it is applied (work.ts). Stops above `atMost`; yields between
   * pages.
   */
  versionsLookedAt(command: Command, atMost: number): Generator<void, number> {
    return versionsLookedAt(this.store, command, atMost);
  }

  /** The same for a usual command, which reads nothing but the values that it answers. */
  versionsReadBy(command: UsualCommand): number {
    return versionsReadBy(this.store, command);
  }

  /** The command takes effect once, and has already done so. */
  isAnswered({ op }: Command): boolean {
    return op.case === 'once' && isAnswered(this.store, op.value);
  }

  /** Which stored values an encoded Command would write again (kept-values.ts). */
  keptValues(command: Uint8Array): KeptValues {
    return keptValues(this.store, command);
  }

  /** Users and roles, to be read. */
  get auth(): Auth {
    return this.store.auth;
  }

  get alarms(): Alarms {
    return this.store.alarms;
  }

  /** API tokens, to be read. */
  get tokens(): Tokens {
    return this.store.tokens;
  }

  /** What the operator wants of the tenant. */
  get settings(): Settings {
    return this.store.settings;
  }

  auditPage(request: ReadAudit): AuditPage {
    return auditPage(this.store.records, request);
  }

  /** Why a downgrade to this version could not be announced now; null: it could. */
  downgradeRefusal(version: string): EtcdErrorName | null {
    return downgradeRefusal(this.store, version);
  }

  /**
   * Why this caller may not do what has these needs, in the present state; null: it may. `caller`
   * null: it has not said who it is.
   */
  permit(caller: Caller | null, needs: Needs): EtcdErrorName | null {
    const isOfData = needs.some(({ kind }) => kind !== 'root' && kind !== 'group');
    const { refusal } = this.store.settings;
    const closed = isOfData || refusal === 'TenantDeleted' ? refusal : null;
    return closed ?? permit(this.store, caller, needs, { visitsLeft: this.store.limits.visits });
  }

  /** What the caller may do; an error if the tenant does not know it. */
  rightsOf(caller: Caller | null): ReturnType<typeof rightsOf> {
    const { refusal } = this.store.settings;
    return refusal === 'TenantDeleted' ? refusal : rightsOf(this.store, caller);
  }

  /** What is known of members beside the Raft configuration, by id. */
  get members(): ReadonlyMap<bigint, MemberRecord> {
    return memberRecords(this.store.records);
  }

  /** Rises with every change of a small record in this life. */
  get recordChanges(): number {
    return this.store.records.changeCount;
  }

  /** null: it is not there. */
  lease(id: bigint): Lease | null {
    return this.store.leases.find(id);
  }

  /** A page of the leases. `after`: the last id of the page before; null: the first page. */
  leasePage(after: bigint | null, limit: number): Lease[] {
    return this.store.leases.page(after, limit);
  }

  /**
   * The keys that are attached to the lease, in byte order; null: more than a reply may hold.
   * Yields between pages; each page shows the state at the moment when it is read.
   */
  leaseKeys(id: bigint): Generator<void, Uint8Array[] | null> {
    return keysInReply(this.store, id.toString());
  }

  /** How many keys are attached to the lease, or a few more; at most `atMost`. */
  leaseSize(id: bigint, atMost: number): number {
    return countAttached(this.store.sql, id.toString(), atMost);
  }

  /** Changes of leases since the last call in this life. A new life begins with none. */
  takeLeaseChanges(): LeaseChanges {
    return this.store.leases.takeChanges();
  }

  /** The history of keys in pages, for people (change-log.ts). Yields between steps. */
  readChanges(request: ReadChanges, reply = this.newReply()): Generator<void, Outcome<KeyChanges>> {
    return readChanges(this.store, request, reply);
  }

  /** The revision that a read at that time saw, in milliseconds since the epoch. */
  revisionAt(timeMs: number): Outcome<number> {
    return revisionAt(this.store, timeMs);
  }

  /** Why the keys cannot be read at that revision; null: they can. */
  pastFault(revision: number): ReturnType<typeof pastFault> {
    return pastFault(this.store, revision);
  }

  /** Finds what a revert would change (revert.ts). Yields between pages. */
  lookAtRevert(request: Revert): Generator<void, Outcome<LookedAt>> {
    return lookAtRevert(this.store, request);
  }

  /** Changes after a position of the history, up to revision `to` (events.ts). */
  changes(after: Position, to: number, bytesMax: number, bounds: Bounds | null = null): ChangePage {
    return changePage(this.store, after, to, bytesMax, bounds);
  }

  /** A change as an encoded mvccpb.Event. */
  event(change: Change, withPrevious: boolean): Uint8Array {
    return encodeEvent(change, withPrevious ? previousOf(this.store, change) : undefined);
  }

  /** A hash that is equal on members with the same logical state. Yields between pages. */
  logicalHash(): Generator<void, string> {
    return logicalHash(this.store);
  }

  /**
   * The hash of the keys at `revision`; 0: the present one (keys-hash.ts). Yields between pages.
   */
  keysHash(revision: bigint): Generator<void, Outcome<HashedKeys>> {
    return keysHash(this.store, revision);
  }

  /** The hash of the history up to `revision` (keys-hash.ts). Yields between pages. */
  historyHash(revision: number): Generator<void, Outcome<HashedHistory>> {
    return historyHash(this.store, revision);
  }

  /**
   * Whether rows that nobody reads can be deleted now: versions below the compact revision, and
   * leases and records that were kept only for snapshots. False while a snapshot is open, and in
   * the middle of an entry, whose hidden rows would count as newer versions.
   */
  compactionPending(): boolean {
    const isApplying = this.applying !== null || this.holdsUnfinished;
    return !isApplying && !this.store.snapshots.any && this.holdsDropped;
  }

  /** Whether there are such rows, also while an open snapshot keeps them. */
  get holdsDropped(): boolean {
    const { leases, records, progress } = this.store;
    return compactionPending(progress) || leases.gone.canSweep || records.gone.canSweep;
  }

  /** Deletes up to about `maxRows` rows; returns how many. Then call `saveProgress`. */
  compactStep(maxRows: number): number {
    if (!this.compactionPending()) return 0;
    const { leases, records } = this.store;
    if (leases.gone.canSweep) return leases.gone.sweep(maxRows);
    return records.gone.canSweep ? records.gone.sweep(maxRows) : compactStep(this.store, maxRows);
  }

  /**
   * Whether the versions of keys can be copied into packed rows now. False in the middle of an entry, and
   * while a snapshot is received, because three copies of the data may not fit.
   */
  get canPack(): boolean {
    const { sql, times } = this.store;
    const isApplying = this.applying !== null || this.holdsUnfinished;
    return !sql.packed && times.areKept && !isApplying && !this.receiving && !this.clearPending();
  }

  get isPacking(): boolean {
    return this.packing.isUnderWay;
  }

  /** Takes some milliseconds; needs a transaction. After the last step `canPack` is false. */
  packStep(): void {
    this.saveProgress();
    this.packing.step();
    this.reception.look();
  }

  /** The snapshot that is open here for another member, also if an earlier life opened it. */
  get snapshot(): SnapshotMeta | null {
    return this.source.open;
  }

  /** Opens a snapshot of the applied state by writing one row. Throws while another is open. */
  openSnapshot(id: string): SnapshotMeta {
    return this.source.begin(id);
  }

  /**
   * The chunk at `cursor` ('' for the first). It may be read any number of times. It has at most
   * `maxBytes`, or one version that is larger. null: this snapshot is not open, or the cursor is
   * not valid.
   */
  readChunk(id: string, cursor: string, maxBytes: number): Chunk | null {
    return this.source.read(id, cursor, maxBytes);
  }

  /** Does nothing when none is open. Physical compaction may go on afterwards. */
  closeSnapshot(): void {
    this.source.end();
  }

  /** The snapshot that is being received here, also if an earlier life began. */
  get receiving(): Receiving | null {
    return this.reception.current;
  }

  /** Whether `beginReceive` would begin one: none is being received, and its tables are empty. */
  get canReceive(): boolean {
    return this.reception.canBegin;
  }

  /**
   * Prepares to receive snapshot `id`. True: its chunks are expected, from `receiving.cursor` on.
   * False: the tables are not empty, so `clearStep` has to run first. The reception of another
   * snapshot is abandoned in both cases.
   */
  beginReceive(id: string): boolean {
    return this.reception.begin(id);
  }

  /**
   * Writes the chunk that `readChunk` made at `cursor` into the inactive tables, and remembers
   * `next`. Nothing is written unless the receipt is 'received'.
   */
  receiveChunk(id: string, cursor: string, data: Uint8Array, next: string | null): Receipt {
    return this.reception.receive(id, cursor, data, next);
  }

  /**
   * Marks the reception as complete. A backup file needs this: each of its chunks is received with
   * a cursor for the next one, because the last chunk is not known as such.
   */
  completeReceive(): void {
    this.reception.complete();
  }

  /**
   * Gives up the snapshot that is being received, if there is one. Its rows are left for
   * `clearStep`.
   */
  abandonReceive(): void {
    this.reception.abandon();
  }

  /**
   * Replaces the state by the snapshot that was received completely. The snapshot must be ahead of
   * what is applied here. Snapshots that are open here are closed; reads that are under way
   * continue in the new state. `bump` raises the revision by so much, and everything below counts
   * as compacted.
   */
  install(bump = 0): void {
    for (const source of [this.source, ...this.backups, this.packing]) source.end();
    Object.assign(this.store.progress, this.reception.install(bump));
    this.applying = null;
    this.holdsUnfinished = false;
    this.store.leases.installed();
    this.store.records.installed();
    this.store.counts.clear();
    this.store.recent.clear();
    this.store.hashed.history = null;
    this.saved = { ...this.store.progress };
    this.lateRows = 0;
  }

  /**
   * Gives a restored state a secret of its own, if it needs one. So a token of the original tenant
   * opens nothing here.
   */
  renewSecret(secret: Uint8Array): void {
    const { auth, progress } = this.store;
    if (auth.enabled) auth.setEnabled(true, secret, progress.appliedIndex);
  }

  /** Whether there are rows of an earlier state or of an abandoned reception. */
  clearPending(): boolean {
    return this.reception.clearPending;
  }

  /** Deletes up to about `maxRows` of them; returns how many at most. Needs no `saveProgress`. */
  clearStep(maxRows: number): number {
    return this.reception.clearStep(maxRows);
  }
}
