/** Reads single keys and values, and counts the work (SetSql.work). */
import { valueBytesPerVersion } from '../../common/protocol/limits.ts';
import { compareBytes } from '../../common/util/bytes.ts';
import type { Position } from '../common/position.ts';
import { valueBytesOf } from '../storage/pages.ts';
import type { LiveVersion } from '../storage/version.ts';
import type { Store } from './store.ts';

export type VersionSource = Pick<Store, 'sql' | 'versions'>;

/** Reading one value by its position takes as long as scanning this many keys. */
const workPerRead = 15;

/** One key as it was at `rev`, or undefined if it did not exist. */
export function readLive(
  store: VersionSource,
  key: Uint8Array,
  rev: number,
  withValue: boolean,
): LiveVersion | undefined {
  store.sql.work += 1;
  const latest = store.versions.at(key, rev);
  if (!latest || latest.version === 0) return undefined;
  const value = withValue ? store.versions.copyOf(latest) : null;
  countValues(store, value?.length ?? 0);
  const { sub, created, version, lease } = latest;
  return {
    key,
    rev: latest.rev,
    sub,
    created,
    version,
    lease,
    value,
    valueBytes: valueBytesOf(latest),
  };
}

/** The length of a key's value, or 0 if the key does not exist. */
export function liveValueBytes({ versions }: VersionSource, key: Uint8Array, rev: number): number {
  return valueBytesOf(versions.at(key, rev));
}

/** The value of a version that exists. */
export function readValue(store: VersionSource, position: Position): Uint8Array {
  store.sql.work += workPerRead;
  const value = store.versions.copyAt(position);
  countValues(store, value.length);
  return value;
}

export function haveEqualValues(
  { versions }: VersionSource,
  a: LiveVersion,
  b: LiveVersion,
): boolean {
  if (a.valueBytes !== b.valueBytes) return false;
  const [left, right] = [versions.find(a)?.value, versions.find(b)?.value];
  return !!left && !!right && compareBytes(left, right) === 0;
}

/** Large values cost as much as many keys. */
export function countValues({ sql }: Pick<Store, 'sql'>, bytes: number): void {
  sql.work += Math.floor(bytes / valueBytesPerVersion);
}
