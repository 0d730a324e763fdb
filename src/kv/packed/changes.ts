/** Reads of the history in its order, with the rows that versions/history.ts tells. */
import { type Bounds, isIn } from '../bounds.ts';
import { endOf, type Position, startOf } from '../position.ts';
import type { Row } from '../sql.ts';
import type { Store } from '../store.ts';
import { addKeys, type Order, type Stretch } from '../versions/history.ts';
import type { PackedVersions } from './packed.ts';
import { comparePositions, type Version } from './version.ts';

/** The versions after this place, up to the revision. */
export function after(
  packed: PackedVersions,
  { rev, sub }: Position,
  to: number,
): Generator<Version, void> {
  return packed.between({ rev, sub: sub + 1 }, endOf(to));
}

function within(
  packed: PackedVersions,
  [firstRev, firstSub, lastRev, lastSub]: Stretch,
  order: Order,
): Generator<Version, void> {
  const first = { rev: firstRev, sub: firstSub };
  const last = { rev: lastRev, sub: lastSub };
  return order === 'ascending' ? packed.between(first, last) : packed.betweenDown(first, last);
}

export function packedPosition(
  packed: PackedVersions,
  stretch: Stretch,
  count: number,
  order: Order,
): Position | null {
  let left = count;
  for (const { rev, sub } of within(packed, stretch, order)) {
    if (left === 0) return { rev, sub };
    left -= 1;
  }
  return null;
}

/** The columns of `versionsAfter`. */
export function* packedRows(
  packed: PackedVersions,
  place: Position,
  to: number,
  atMost: number,
): Generator<Row, void> {
  let left = atMost;
  for (const version of after(packed, place, to)) {
    const { rev, sub, key, value, created, lease, time, who, isReplaced } = version;
    const isAttached = lease !== '' && !isReplaced && packed.at(key, to)?.rev === rev;
    yield isReplaced
      ? [rev, sub, key, value, null, null, null, null, null, null]
      : [rev, sub, key, value, created, version.version, lease, isAttached ? 1 : 0, time, who];
    left -= 1;
    if (left === 0) return;
  }
}

/** The rows of `datedVersions`. */
export function packedDated(
  packed: PackedVersions,
  stretch: Stretch,
  order: Order,
  bounds: Bounds,
  isByKey: boolean,
  atMost: number,
): Row[] {
  const rows: Row[] = [];
  const versions = isByKey
    ? ofOneKey(packed, bounds.start, stretch)
    : within(packed, stretch, order);
  for (const { isReplaced, ...found } of versions) {
    const { rev, sub, key, created, version, lease, time, who } = found;
    if (isReplaced || !isIn(bounds, key)) continue;
    // The key is a view of its row, which may have a large value.
    rows.push([rev, sub, key.slice(), created, version, lease, time, who]);
    if (rows.length === atMost) break;
  }
  return rows;
}

/** From the newest one down. */
function* ofOneKey(
  packed: PackedVersions,
  key: Uint8Array,
  [firstRev, firstSub, lastRev, lastSub]: Stretch,
): Generator<Version, void> {
  const latest = packed.at(key, lastRev);
  let version = latest && packed.find(latest);
  while (version && comparePositions(version, { rev: firstRev, sub: firstSub }) >= 0) {
    if (comparePositions(version, { rev: lastRev, sub: lastSub }) <= 0) yield version;
    version = version.before && packed.find(version.before);
  }
}

/** Null: the revision has no time, or is compacted. */
export function packedTime(packed: PackedVersions, revision: number): number | null {
  for (const { time, isReplaced } of packed.between(startOf(revision), endOf(revision)))
    if (!isReplaced) return time;
  return null;
}

/** As `addKeys` (versions/history.ts), with the same bytes. */
export function* addPackedKeys(
  hash: { addBytes(data: Uint8Array): void },
  store: Store,
  revision: number,
  compactRevision: number,
  from: Position,
): Generator<void, number | null> {
  const { sql, progress, limits } = store;
  const packed = sql.packed as PackedVersions;
  const { rowsMax, bytesMax } = limits.pages;
  let rowsRead = 0;
  for (let place: Position | null = from; place; ) {
    let rows = 0;
    let bytes = 0;
    let next: Position | null = null;
    const first: Position = { rev: place.rev, sub: place.sub + 1 };
    for (const version of packed.saved(first, endOf(revision))) {
      if (rows >= rowsMax || bytes > bytesMax) break;
      if (isVisible(packed, version, progress.purgedRevision, compactRevision)) add(hash, version);
      rows += 1;
      bytes += version.key.length + (version.value?.length ?? 0);
      next = { rev: version.rev, sub: version.sub };
    }
    rowsRead += rows;
    place = next;
    yield;
    if (progress.compactRevision !== compactRevision) return null;
    // A snapshot was installed, whose versions lie in other tables.
    if (place && !sql.packed) return yield* addKeys(hash, store, revision, compactRevision, place);
  }
  return rowsRead;
}

/** Whether a read or a watch from the compact revision on sees the version. */
function isVisible(
  packed: PackedVersions,
  { key, rev, version, isReplaced }: Version,
  purgedRevision: number,
  compactRevision: number,
): boolean {
  // All that is left of purged revisions can be seen.
  if (rev > compactRevision || purgedRevision === compactRevision) return true;
  if (isReplaced || (version === 0 && rev !== compactRevision)) return false;
  return packed.at(key, compactRevision)?.rev === rev;
}

const utf8 = new TextEncoder();

function add(hash: { addBytes(data: Uint8Array): void }, found: Version): void {
  const { rev, sub, key, value, created, version, lease, isReplaced } = found;
  const numbers = isReplaced ? 'null null null' : `${created} ${version} ${lease}`;
  const lengths = `${key.length} ${value?.length ?? -1}`;
  hash.addBytes(utf8.encode(`|${rev} ${sub} ${numbers} ${lengths} `));
  hash.addBytes(key);
  if (value) hash.addBytes(value);
}
