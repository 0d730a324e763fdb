/**
 * The key ranges that a caller may read or write. A token or user may have access to only parts of
 * a tenant.
 */

import type { Range } from '../../../../client/index.ts';
import { compareBytes } from '../../../../src/common/util/bytes.ts';
import type { KeyRange } from '../../../core/caller.ts';
import { displayName, folderOf, isBelow, nameToBytes } from '../../../core/names.ts';
import { nameIn, pathIn, percentEncode } from './wire.ts';

/** A key range that the page displays as if it were the whole store. */
export interface KeyScope {
  /** The common prefix of all keys in the range. */
  readonly prefix: string;
  /**
   * The folder that contains all keys in the range, with its trailing slash. Empty for the root.
   */
  readonly folder: string;
  readonly range: Range;
  /** The range as query parameters. */
  readonly query: string;
}

export function keyScopeOf(range: KeyRange): KeyScope {
  const bytes = (key: string) => nameToBytes(pathIn({ ...range, key }));
  if ('prefix' in range) {
    const path = pathIn({ ...range, key: range.prefix });
    const prefix = bytes(range.prefix);
    return { ...prefixFields(path), range: { prefix }, query: `prefix=${percentEncode(prefix)}` };
  }
  const isSingleKey = 'key' in range;
  const start = bytes(isSingleKey ? range.key : range.start);
  const end = isSingleKey
    ? Uint8Array.of(...start, 0)
    : range.end === null
      ? null
      : bytes(range.end);
  return {
    ...prefixFields(isSingleKey ? nameIn(range) : ''),
    range: end ? { start, end } : { start },
    query: `start=${percentEncode(start)}${end ? `&end=${percentEncode(end)}` : ''}`,
  };
}

const prefixFields = (prefix: string) => ({ prefix, folder: folderOf(`${prefix}-`) });

/** Formats a range for display, such as "orders/…". */
export function displayRange(range: KeyRange): string {
  const display = (key: string) => displayName(pathIn({ ...range, key }));
  if ('key' in range) return display(range.key);
  if ('prefix' in range) return `${display(range.prefix)}…`;
  return `${display(range.start)} to ${range.end === null ? 'the end' : display(range.end)}`;
}

/** Returns whether the range contains a key, or every possible key of a folder. */
export function covers(range: KeyRange, path: string): boolean {
  const isFolder = path === '' || path.endsWith('/');
  const key = (text: string) => pathIn({ ...range, key: text });
  if ('prefix' in range) return isBelow(key(range.prefix), path);
  if ('key' in range) return !isFolder && path === nameIn(range);
  const last = isFolder ? Uint8Array.of(...nameToBytes(path), 0xff) : nameToBytes(path);
  const isBefore = range.end === null || compareBytes(last, nameToBytes(key(range.end))) < 0;
  return isBefore && compareBytes(nameToBytes(path), nameToBytes(key(range.start))) >= 0;
}
