/**
 * Idempotent commands, which take effect once however often they appear in the log. The result of
 * each is stored under the hash of its idempotency key, and a retry gets that result.
 *
 * The log orders the commands, so a retry never overlaps with the original. The records form a
 * queue, numbered without gaps. Each new record evicts a few of the oldest. A record whose command
 * a client or router may still retry is never evicted to make room: the new command is refused
 * instead.
 *
 * A record's row is written at once, but its entry may stay unsaved and be applied again after a restart. So rows
 * after `onceLast` are ignored, and the rows of evicted records stay until the progress is saved.
 *
 * Commands carry a timestamp from the router's clock, which only determines a record's age. With a
 * wrong clock, records may be evicted too early or too late, but all members still agree.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { type EtcdErrorName, isEtcdErrorName } from '../../api/errors.ts';
import type { Command, Once } from '../../api/gen/command_pb.js';
import { type OnceResult, OnceResultSchema } from '../../api/gen/once_pb.js';
import { onceKeptMs, onceRepeatedMs } from '../../api/limits.ts';
import { compareBytes } from '../../api/util/bytes.ts';
import { rootOnly } from '../access/needs.ts';
import { reclaimRulesVersion } from '../common/rules-versions.ts';
import { perSet, type SetSql } from '../common/table-sets.ts';
import { failure } from '../state/outcome.ts';
import type { Store } from '../state/store.ts';
import type { CommandResult } from './result.ts';
import type { CommandSpec } from './spec.ts';
import type { EntryBudget } from './write.ts';

/** The length of the hash of an idempotency key or a request. */
const hashBytes = 16;
/**
 * The most records that one command evicts. This is more than it adds, so an overlong queue
 * shrinks.
 */
const evictedMax = 4;
/** The most rows of evicted records that are deleted for each new one. */
const sweptMax = 16;
/** The most records that one eviction for space removes. It also stops at an eighth of them. */
const evictedForSpaceMax = 500;

// Without the `+`, SQLite compiles the statement again at each call.
const selectByKey = perSet(
  ({ once }) => `
  SELECT request, time, result FROM ${once} WHERE key = +? AND seq BETWEEN ? AND ?
  ORDER BY seq DESC LIMIT 1`,
);
const selectOldest = perSet(
  ({ once }) => `SELECT time FROM ${once} WHERE seq >= ? ORDER BY seq LIMIT ?`,
);
const selectFirstRow = perSet(({ once }) => `SELECT seq, time FROM ${once} ORDER BY seq LIMIT 1`);
// The hashes and the index take at least 72 bytes.
const selectBytes = perSet(
  ({ once }) => `SELECT total(length(result) + 72),
  total(iif(seq >= ? AND abs(time - ?) < ${onceRepeatedMs}, length(result) + 72, 0)) FROM ${once}`,
);
const findRecord = perSet(({ once }) => `SELECT 1 FROM ${once} WHERE seq = ?`);
const insertRecord = perSet(({ once }) => `INSERT INTO ${once} VALUES (?, ?, ?, ?, ?)`);
const selectPage = perSet(
  ({ once }) => `
  SELECT seq, key, request, time, result FROM ${once} WHERE seq BETWEEN ? AND ? ORDER BY seq LIMIT ?`,
);
const sweepRows = perSet(
  ({ once }) => `
  DELETE FROM ${once} WHERE seq IN (SELECT seq FROM ${once} WHERE seq < ? ORDER BY seq LIMIT ?)`,
);

export interface OnceRecord {
  readonly seq: number;
  readonly key: Uint8Array;
  readonly request: Uint8Array;
  /** Milliseconds since the epoch. */
  readonly time: number;
  /** An encoded OnceResult. */
  readonly result: Uint8Array;
}

/**
 * `run` applies the inner command. The store that it receives limits the response to a size that
 * can be stored.
 */
export function* applyOnce(
  store: Store,
  once: Once,
  entry: EntryBudget,
  run: (store: Store, command: Command) => Generator<void, CommandResult>,
): Generator<void, CommandResult> {
  const { command, keyHash, requestHash, timeMs } = once;
  if (!isWellFormed(once) || !command) return failure('NotCapable');
  const time = Number(timeMs);
  const [request, storedAt, storedResult] = recordOf(store, keyHash);
  if (request && time - (storedAt as number) <= onceKeptMs) {
    if (compareBytes(request as Uint8Array, requestHash) !== 0)
      return failure('IdempotencyMismatch');
    return replayResult(storedResult as Uint8Array, entry);
  }
  if (isFull(store, time)) return failure('TooManyRequests');
  const { limits } = store;
  const replyBytes = Math.min(limits.replyBytes, limits.onceReplyBytes);
  const result = asStored(yield* run({ ...store, limits: { ...limits, replyBytes } }, command));
  if (result.ok || isFinal(result.error)) {
    storeResult(store, { key: keyHash, request: requestHash, time, result: encode(result) });
  }
  return result;
}

/**
 * Whether this command's result is stored. If it is, a retry changes nothing and needs no space.
 */
export function hasStoredResult(store: Store, { keyHash, timeMs }: Once): boolean {
  const [, storedAt] = recordOf(store, keyHash);
  return storedAt !== undefined && Number(timeMs) - (storedAt as number) <= onceKeptMs;
}

function recordOf({ sql, progress }: Store, keyHash: Uint8Array) {
  return sql.first(selectByKey, keyHash, progress.onceFirst, progress.onceLast) ?? [];
}

/** Whether the command has the form that Quorate's router creates. */
function isWellFormed({ keyHash, requestHash, timeMs }: Once): boolean {
  const hashed = keyHash.length === hashBytes && requestHash.length === hashBytes;
  return hashed && timeMs <= Number.MAX_SAFE_INTEGER;
}

/** These errors are not stored, because they may not occur on the next attempt or in newer code. */
const transientErrors: ReadonlySet<EtcdErrorName> = new Set<EtcdErrorName>([
  'TooManyRequests',
  'NotCapable',
  'NoSpace',
  'Corrupt',
  'TenantMigrating',
  'TenantSuspended',
  'TenantDeleted',
]);

function isFinal(error: EtcdErrorName): boolean {
  return !transientErrors.has(error);
}

/**
 * Drops the fields that are not stored, so that the first response equals the responses to retries.
 */
function asStored(result: CommandResult): CommandResult {
  if (!result.ok || result.response.case !== 'put') return result;
  const { case: name, value } = result.response;
  return { ok: true, response: { case: name, value } };
}

function replayResult(storedResult: Uint8Array, entry: EntryBudget): CommandResult {
  if (storedResult.length > entry.replyBytesLeft) return failure('TooManyRequests');
  entry.replyBytesLeft -= storedResult.length;
  return decode(storedResult);
}

/**
 * Whether the queue is full and its oldest command may still be retried. Evicting that record could
 * let the command take effect twice.
 */
function isFull({ sql, progress, limits }: Store, time: number): boolean {
  const { onceFirst, onceLast } = progress;
  if (onceLast - onceFirst + 1 < limits.onceRecords) return false;
  const [oldest] = sql.first(selectOldest, onceFirst, 1) ?? [];
  return !isOlder(oldest as number, onceRepeatedMs, time);
}

function storeResult(store: Store, { key, request, time, result }: Omit<OnceRecord, 'seq'>): void {
  const { sql, progress, limits } = store;
  for (const [storedAt] of sql.all(selectOldest, progress.onceFirst, evictedMax)) {
    const count = progress.onceLast - progress.onceFirst + 1;
    if (count === 0) break;
    if (count < limits.onceRecords && time - (storedAt as number) <= onceKeptMs) break;
    progress.onceFirst += 1;
  }
  progress.onceLast += 1;
  // An entry that is applied again must not write, because the storage may refuse that.
  if (!sql.first(findRecord, progress.onceLast))
    sql.runIdempotent(insertRecord, progress.onceLast, key, request, time, result);
}

/** Must be called in the transaction that saves the progress. `added` records were stored since the last one. */
export function sweepResponses({ sql, progress, snapshots }: Store, added: number): void {
  // An open snapshot may still have to read the removed records.
  if (added > 0 && progress.onceFirst > 1 && !snapshots.isAnyOpen)
    sql.runIdempotent(sweepRows, progress.onceFirst, added * sweptMax);
}

/**
 * The leader proposes this when the tenant lacks space. The decision is replicated, because the
 * members' quotas and sizes may differ.
 */
export const evictResponsesCommand: CommandSpec<'evictResponses'> = {
  rulesVersion: () => reclaimRulesVersion,
  sender: () => 'leader',
  needs: () => rootOnly,
  refusal: () => null,
  isRefusedIfCorrupt: () => true,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: null,
  apply({ sql, progress, snapshots }, { timeMs, ageMs }) {
    const first = progress.onceFirst;
    const share = Math.ceil((progress.onceLast - first + 1) / 8);
    for (const [storedAt] of sql.all(selectOldest, first, Math.min(share, evictedForSpaceMax))) {
      if (!isOlder(storedAt as number, Number(ageMs), Number(timeMs))) break;
      progress.onceFirst += 1;
    }
    if (!snapshots.isAnyOpen) sql.run(sweepRows, progress.onceFirst, 2 * evictedForSpaceMax);
    return { ok: true, response: { case: 'expire', value: { count: progress.onceFirst - first } } };
  },
};

/** A record from far in the future came from a wrong clock, and must not block the queue. */
function isOlder(storedAt: number, ageMs: number, time: number): boolean {
  return Math.abs(time - storedAt) >= ageMs;
}

/** What the leader needs to know about the records before it proposes. */
export class StoredResponses {
  private readonly store: Store;
  private measured = { state: '', recent: 0, older: 0 };

  constructor(store: Store) {
    this.store = store;
  }

  /** The stored result that the command would have got at this time, if there is one. */
  resultOf({ keyHash, requestHash }: Once, time: number): CommandResult | null {
    const [request, storedAt, result] = recordOf(this.store, keyHash);
    if (!request || time - (storedAt as number) > onceKeptMs) return null;
    const isSame = compareBytes(request as Uint8Array, requestHash) === 0;
    return isSame ? decode(result as Uint8Array) : failure('IdempotencyMismatch');
  }

  /**
   * Whether no command that was sent since this time has lost its record. Records are evicted in the log's order,
   * and a command reaches the log within `onceRepeatedMs` of its time.
   */
  areCompleteSince(time: number): boolean {
    const { sql, progress } = this.store;
    const { onceFirst, onceLast } = progress;
    if (onceFirst === 1) return true;
    if (onceFirst > onceLast) return false;
    return Number(sql.first(selectOldest, onceFirst, 1)?.[0]) + onceRepeatedMs <= time;
  }

  /** Whether an eviction would delete a row. That includes rows that were kept for a snapshot. */
  hasOlderThan(ageMs: number, time: number): boolean {
    const { sql, progress } = this.store;
    if (progress.onceLast === 0) return false;
    const [seq, storedAt] = (sql.first(selectFirstRow) ?? []) as number[];
    if (seq === undefined || storedAt === undefined) return false;
    return seq < progress.onceFirst || isOlder(storedAt, ageMs, time);
  }

  /** The bytes of the records that must stay for retries, and of the older ones. */
  bytes(time: number): { readonly recent: number; readonly older: number } {
    const { sql, progress } = this.store;
    const state = `${progress.onceFirst}-${progress.onceLast} ${Math.floor(time / 1_000)}`;
    if (state === this.measured.state || progress.onceLast === 0) return this.measured;
    const [all, recent] = sql.first(selectBytes, progress.onceFirst, time) as [number, number];
    this.measured = { state, recent, older: all - recent };
    return this.measured;
  }
}

/** Returns up to `rowsMax` records from `seq` to `last`, in order. */
export function oncePage(sql: SetSql, seq: number, last: number, rowsMax: number): OnceRecord[] {
  return sql.all(selectPage, seq, last, rowsMax).map((row) => ({
    seq: row[0] as number,
    key: row[1] as Uint8Array,
    request: row[2] as Uint8Array,
    time: row[3] as number,
    result: row[4] as Uint8Array,
  }));
}

function encode(result: CommandResult): Uint8Array {
  const outcome = result.ok ? result.response : { case: 'error', value: result.error };
  return toBinary(
    OnceResultSchema,
    create(OnceResultSchema, { outcome: outcome as OnceResult['outcome'] }),
  );
}

function decode(data: Uint8Array): CommandResult {
  const { outcome } = fromBinary(OnceResultSchema, data);
  if (outcome.case === 'error') {
    return failure(isEtcdErrorName(outcome.value) ? outcome.value : 'NotCapable');
  }
  if (outcome.case === undefined) return failure('NotCapable');
  return { ok: true, response: outcome };
}
