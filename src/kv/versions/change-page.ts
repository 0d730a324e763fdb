/**
 * Reads the changes that watches are told of: rows of the history in its order, in bounded pages.
 *
 * A change belongs to one key and one revision. Where one transaction has written a key twice, only
 * the last write counts, as in every read. Nothing here knows who watches.
 */
import { type Bounds, isIn } from '../bounds.ts';
import { after as versionsAfter } from '../packed/changes.ts';
import type { PackedVersions } from '../packed/packed.ts';
import { endOf, type Position, positionOf } from '../position.ts';
import type { Row } from '../sql.ts';
import type { Store } from '../store.ts';
import { perSet } from '../table-sets.ts';
import { historyPage, isWithin, positionAfter, type Stretch } from './history.ts';

export interface Change extends Position {
  readonly key: Uint8Array;
  /** null: the key was deleted. */
  readonly value: Uint8Array | null;
  readonly created: number;
  readonly version: number;
  readonly lease: string;
}

export interface ChangePage {
  readonly changes: readonly Change[];
  /** Everything up to here has been read; the next page begins here. */
  readonly end: Position;
}

/** Rows that one page reads. A page of one interval also counts the rows outside it. */
const rowsMax = 2_000;
/** Packed rows are read with their values, also those outside of the interval. */
const passedBytesMax = 8 * 1_024 * 1_024;

const everything = historyPage();
// The unary plus keeps the planner on the order of history: the rows up to the page's end are few.
const within = perSet(
  ({ index, data }) => `
  SELECT d.rev, d.sub, d.key, d.value, i.created, i.version, i.lease
  FROM ${data} d LEFT JOIN ${index} i ON i.key = d.key AND i.rev = d.rev AND i.sub = d.sub
  WHERE ${isWithin('d.position')} AND +d.key >= ?5 AND (?6 IS NULL OR +d.key < ?6)
  ORDER BY d.position`,
);

// By key: one seek per change, however many changes of other keys lie between.
const ofOneKey = perSet(
  ({ index, data }) => `
  SELECT i.rev, i.sub, i.key, d.value, i.created, i.version, i.lease
  FROM ${index} i JOIN ${data} d ON d.position = ${positionOf('i.rev', 'i.sub')}
  WHERE i.key = +?1 AND i.rev > ?2 AND i.rev <= ?3 ORDER BY i.rev LIMIT ?4`,
);

/**
 * Changes after `after` up to revision `to`, all of them or those within `bounds`, of about
 * `bytesMax` bytes at most (one change may be larger).
 */
export function changePage(
  { sql }: Store,
  after: Position,
  to: number,
  bytesMax: number,
  bounds: Bounds | null = null,
): ChangePage {
  if (sql.packed) return packedPage(sql.packed, after, to, bytesMax, bounds);
  if (bounds === null) {
    const rows = sql.iterate(everything, after.rev, after.sub, to, rowsMax);
    return collect(rows, bytesMax, rowsMax, endOf(to));
  }
  if (bounds.single) {
    const rows = sql.iterate(ofOneKey, bounds.start, after.rev, to, rowsMax);
    const { changes, end } = collect(rows, bytesMax, rowsMax, endOf(to));
    // One key has one change in a revision.
    return { changes, end: endOf(end.rev) };
  }
  const { rev, sub } = endOf(to);
  const rest: Stretch = [after.rev, after.sub + 1, rev, sub];
  const end = positionAfter(sql, rest, rowsMax - 1) ?? endOf(to);
  const window: Stretch = [after.rev, after.sub + 1, end.rev, end.sub];
  const rows = sql.iterate(within, ...window, bounds.start, bounds.end);
  return collect(rows, bytesMax, Number.POSITIVE_INFINITY, end);
}

function packedPage(
  packed: PackedVersions,
  after: Position,
  to: number,
  bytesMax: number,
  bounds: Bounds | null,
): ChangePage {
  const changes: Change[] = [];
  const ofKey = bounds?.single ? packed.changesOf(bounds.start, after) : null;
  let bytes = 0;
  let count = 0;
  let passedBytes = 0;
  for (const version of ofKey ?? versionsAfter(packed, after, to)) {
    const { rev, sub, key, value } = version;
    if (rev > to) break;
    count += 1;
    if (!version.isReplaced && (!bounds || isIn(bounds, key))) {
      changes.push(version);
      bytes += key.length + (value?.length ?? 0);
    } else passedBytes += value?.length ?? 0;
    const isFull = bytes >= bytesMax || count === rowsMax || passedBytes >= passedBytesMax;
    if (isFull) return { changes, end: { rev, sub } };
  }
  return { changes, end: endOf(to) };
}

function collect(rows: Iterable<Row>, bytesMax: number, countMax: number, end: Position) {
  const changes: Change[] = [];
  let bytes = 0;
  let count = 0;
  for (const row of rows) {
    const [rev, sub, key, value, created, version, lease] = row;
    count += 1;
    const at = { rev: rev as number, sub: sub as number };
    // A later write of the same revision has replaced it.
    if (version !== null) {
      const kv = { key: key as Uint8Array, value: value as Uint8Array | null };
      const rest = { created: created as number, version: version as number };
      changes.push({ ...at, ...kv, ...rest, lease: lease as string });
      bytes += kv.key.length + (kv.value?.length ?? 0);
    }
    if (bytes >= bytesMax || count === countMax) return { changes, end: at };
  }
  return { changes, end };
}
