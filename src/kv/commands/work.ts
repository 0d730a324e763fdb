/**
 * Estimates how many versions of keys a write would read when it is applied.
 *
 * The state machine's limits ignore versions of deleted keys and history that is not compacted yet,
 * because members compact at different times. But each member reads them, in one turn. The leader
 * therefore counts them before it appends the write to the log.
 *
 * Values count by their size. The value of a single key is measured, which takes one lookup. The
 * response size limit bounds the values that a range returns, so a few ranges are assumed to return
 * the maximum. Their values are measured only if that estimate is large.
 */

import type { Command } from '../../common/gen/command_pb.js';
import {
  Compare_CompareTarget as CompareTarget,
  type DeleteRangeRequest,
  type RangeRequest,
  RangeRequest_SortTarget as SortTarget,
  type TxnRequest,
} from '../../common/gen/rpc_pb.js';
import {
  maxReplyBytes,
  maxRequestBytes,
  valueBytesPerVersion,
} from '../../common/protocol/limits.ts';
import { binaryString } from '../../common/util/intervals.ts';
import { boundsOf } from '../common/bounds.ts';
import { liveValueBytes } from '../state/lookup.ts';
import type { Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';
import { workOfChange } from '../storage/version-store.ts';
import type { KeyOperation } from './spec.ts';
import { operationsOf } from './table.ts';

interface Interval {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}

/** Keys that an operation reads, and how many bytes of their values it reads at most. */
interface KeyAccess extends Interval {
  readonly valueBytesMax: number;
  /** With 'sorted', values that have equal prefixes are read again for each comparison. */
  readonly use: 'read' | 'sorted' | 'written';
}

const noEnd = new Uint8Array();

/** Below this total, values in ranges are not measured, because each would take a lookup. */
const unmeasuredBytesMax = 2 * maxReplyBytes;

/** Stops once the estimate exceeds `atMost`. Yields between pages. */
export function* estimateVersionsRead(
  store: Store,
  command: Command,
  atMost: number,
): Generator<void, number> {
  // Users and roles are bounded (auth/size-limits.ts), so an auth change never exceeds the limit,
  // but it may need an entry of its own.
  if (command.op.case === 'auth')
    return Math.min(yield* store.auth.workOf(command.op.value), atMost);
  // A put outside a transaction reads at most one value.
  const operations = operationsOf(command).filter(({ request }) => request.case !== 'requestPut');
  const accesses = [...accessesOf(operations)];
  const returnedBytesTotal = accesses
    .filter(isBoundedRead)
    .reduce((sum, item) => sum + item.valueBytesMax, 0);
  const known = new Map<string, Counts>();
  let versions = 0;
  for (const keyAccess of accesses) {
    const { key, rangeEnd, valueBytesMax } = keyAccess;
    const isLarge = !isBoundedRead(keyAccess) || returnedBytesTotal > unmeasuredBytesMax;
    const shouldMeasure = valueBytesMax > 0 && (rangeEnd.length === 0 || isLarge);
    const name = `${shouldMeasure} ${key.length} ${binaryString(key)}${binaryString(rangeEnd)}`;
    const counts = known.get(name) ?? (yield* countsOf(store, keyAccess, shouldMeasure, atMost));
    known.set(name, counts);
    const valueBytes = Math.min(counts.valueBytes, valueBytesMax);
    versions += counts.versions + (costOf(keyAccess, counts) * valueBytes) / valueBytesPerVersion;
    if (versions > atMost) break;
  }
  return Math.ceil(versions);
}

/** Whether the size limit of a response, or of one value, bounds this access. */
function isBoundedRead({ use, valueBytesMax }: KeyAccess): boolean {
  return use === 'read' && valueBytesMax < Number.POSITIVE_INFINITY;
}

interface Counts {
  readonly versions: number;
  /** Infinity if the values were not measured. */
  readonly valueBytes: number;
}

/** Returns the factor by which each value's size counts. */
function costOf({ use }: KeyAccess, { versions }: Counts): number {
  switch (use) {
    case 'read':
      return 1;
    case 'sorted':
      return 1 + 2 * Math.log2(versions + 1);
    case 'written':
      return workOfChange;
  }
}

/** The keys are read, because a page counts only its live keys, and deleted ones take time, too. */
function* countsOf(
  store: Store,
  { key, rangeEnd }: Interval,
  shouldMeasure: boolean,
  atMost: number,
): Generator<void, Counts> {
  const { progress } = store;
  const bounds = boundsOf(key, rangeEnd);
  let valueBytes = shouldMeasure ? 0 : Number.POSITIVE_INFINITY;
  if (bounds.single) {
    if (shouldMeasure) valueBytes = liveValueBytes(store, key, progress.revision);
    return { versions: 0, valueBytes };
  }
  const scan = new KeyScan(store, bounds, progress.revision);
  while (!scan.done) {
    valueBytes += scan.valueBytesPage();
    if (scan.rowsRead > atMost) break;
    if (!scan.done) yield;
  }
  return { versions: scan.rowsRead, valueBytes };
}

/** Includes both branches, because it is not known in advance which one runs. */
function* accessesOfTxn({ compare, success, failure }: TxnRequest): Generator<KeyAccess, void> {
  for (const { key, rangeEnd, target } of compare)
    yield look({ key, rangeEnd }, target === CompareTarget.VALUE ? valueBytesBound(rangeEnd) : 0);
  yield* accessesOf([...success, ...failure]);
}

function* accessesOf(operations: readonly KeyOperation[]): Generator<KeyAccess, void> {
  for (const { request } of operations) {
    if (request.case === 'requestTxn') yield* accessesOfTxn(request.value);
    else if (request.case === 'requestRange') yield rangeAccess(request.value);
    else if (request.case === 'requestDeleteRange') yield deleteAccess(request.value);
    else if (request.case === 'requestPut' && request.value.ignoreValue)
      yield look({ key: request.value.key, rangeEnd: noEnd }, maxRequestBytes, 'written');
  }
}

function look(
  { key, rangeEnd }: Interval,
  valueBytesMax: number,
  use: KeyAccess['use'] = 'read',
): KeyAccess {
  return { key, rangeEnd, valueBytesMax, use };
}

/** One value is no larger than the request that put it. */
function valueBytesBound(rangeEnd: Uint8Array): number {
  return rangeEnd.length === 0 ? maxRequestBytes : Number.POSITIVE_INFINITY;
}

function deleteAccess(request: DeleteRangeRequest): KeyAccess {
  return look(request, request.prevKv ? returnedBytesBound(request.rangeEnd) : 0);
}

function rangeAccess(request: RangeRequest): KeyAccess {
  const { rangeEnd, countOnly, keysOnly, sortTarget, limit } = request;
  if (countOnly) return look(request, 0);
  // Sorting by value reads all values, however few are returned.
  if (sortTarget === SortTarget.VALUE && rangeEnd.length > 0)
    return look(request, Number.POSITIVE_INFINITY, 'sorted');
  if (keysOnly) return look(request, 0);
  // One more value than the limit is read.
  const limited = limit > 0n ? (Number(limit) + 1) * maxRequestBytes : Number.POSITIVE_INFINITY;
  return look(request, Math.min(returnedBytesBound(rangeEnd), limited));
}

/** The value that makes the reply too large is read, too. */
function returnedBytesBound(rangeEnd: Uint8Array): number {
  return Math.min(valueBytesBound(rangeEnd), maxReplyBytes + maxRequestBytes);
}
