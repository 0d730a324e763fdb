/**
 * Lists one level of a key hierarchy. Keys that contain the delimiter after the prefix are grouped
 * into their common prefix.
 *
 * The scan skips all keys of a common prefix, so its cost depends on the size of the result, not on
 * the number of stored keys.
 */
import { KeyCountsSchema } from '../../../common/gen/browse_pb.js';
import type { KeyValue } from '../../../common/gen/mvcc_pb.js';
import { compareBytes, keyAfter, prefixEnd } from '../../../common/util/bytes.ts';
import { prepareRead } from '../../../group/prepare.ts';
import { type Call, type GroupResponse, safeNumber, sendRequest } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';
import { notBefore } from '../../routing/read-options.ts';
import { indexOfBytes, isOpen, overlap, startsWith, withPrefix } from '../keys/interval.ts';
import { keyText, type ListedKey } from '../keys/item.ts';
import { type Cursor, encodeCursor } from './cursor.ts';
import { type Folder, type ListQuery, pageRequest, pageResponse, readPage } from './page.ts';

/**
 * One request reads at most this many pages from the group. The client continues with the cursor.
 */
const readsMax = 20;

interface Level {
  readonly items: ListedKey[];
  readonly prefixes: Uint8Array[];
  /** The last key that was listed, either as an item or through its prefix. */
  last: KeyValue | null;
  /** All keys before this one have been listed. */
  from: Uint8Array;
  /** True if there are no keys at or after `from`. */
  done: boolean;
}

export async function listWithDelimiter(
  call: Call,
  query: ListQuery,
  delimiter: Uint8Array,
): Promise<Response> {
  if (delimiter.length === 0) throw new Refusal('bad-request', 'delimiter must not be empty');
  if (query.sort !== 'key' || query.descending) {
    throw new Refusal('bad-request', 'delimiter requires ascending key order');
  }
  const { cursor, interval } = query;
  const level: Level = {
    items: [],
    prefixes: [],
    last: null,
    from: cursor === null ? interval.key : cursor.key,
    done: false,
  };
  let pinned: Pick<Cursor, 'revision' | 'count'> | null = cursor;
  let first: GroupResponse<unknown> | null = null;
  for (let read = 0; read < readsMax && !level.done && entryCount(level) < query.limit; read++) {
    const request = pageRequest({
      ...query,
      cursor: null,
      revision: pinned?.revision ?? query.revision,
    });
    request.key = level.from;
    const options = notBefore(query.options, pinned?.revision ?? null);
    // The first read counts the whole list. Later ones would count the rest of it again.
    const data = await readPage(call, query, request, options, pinned !== null);
    first ??= data;
    pinned ??= {
      revision: query.revision ?? data.revision,
      count: data.message.count,
    };
    addItems(level, query, delimiter, data.message.items, data.message.more);
  }
  if (pinned === null || first === null) throw new Error('a list finished without reading a page');
  const more = !level.done;
  const prefixes = await foldersOf(call, query, level.prefixes, pinned.revision);
  const { last } = level;
  const page = {
    items: level.items,
    prefixes,
    more,
    count: pinned.count,
    revision: pinned.revision,
    next:
      more && last !== null
        ? await encodeCursor({ ...pinned, kind: 'level', key: level.from }, last)
        : null,
  };
  return pageResponse(call, query, page, first.headers);
}

/** Formats the prefixes. With `counts=1`, it also requests their key counts from the group. */
async function foldersOf(
  call: Call,
  { withCounts, interval, options }: ListQuery,
  prefixes: readonly Uint8Array[],
  revision: number,
): Promise<Folder[]> {
  const folders = prefixes.map((prefix) => {
    const { key, ...encoding } = keyText(prefix);
    return { prefix: key, ...encoding };
  });
  if (!withCounts || prefixes.length === 0) return folders;
  const intervals = prefixes.map((prefix) => overlap(interval, withPrefix(prefix)));
  const value = { revision: BigInt(revision), intervals };
  const prepared = prepareRead({ case: 'countKeys', value }, options.serializable);
  const data = await sendRequest(call, prepared, KeyCountsSchema, {
    options: notBefore(options, revision),
  });
  const { counts, modRevisions } = data.message;
  return folders.map((folder, at) => {
    const changed = modRevisions[at];
    const mod_revision = changed === undefined ? null : safeNumber(changed);
    return { ...folder, count: counts[at] ?? null, mod_revision };
  });
}

function entryCount(level: Level): number {
  return level.items.length + level.prefixes.length;
}

function addItems(
  level: Level,
  query: ListQuery,
  delimiter: Uint8Array,
  items: readonly ListedKey[],
  more: boolean,
): void {
  const { rangeEnd } = query.interval;
  for (const item of items) {
    const { kv } = item;
    // The page may contain more keys of a common prefix that is listed already.
    if (compareBytes(kv.key, level.from) < 0) continue;
    if (entryCount(level) >= query.limit) return;
    const { common, next } = levelOf(kv.key, query.prefix, delimiter);
    level.last = kv;
    if (common === null) {
      level.items.push(item);
      level.from = next;
      continue;
    }
    level.prefixes.push(common);
    if (isOpen(next) || (!isOpen(rangeEnd) && compareBytes(next, rangeEnd) >= 0)) {
      level.done = true;
      return;
    }
    level.from = next;
  }
  if (!more) level.done = true;
}

/**
 * `common` is the prefix under which the key is grouped, or null if the key is listed itself. The
 * list continues at `next`.
 */
export function levelOf(
  key: Uint8Array,
  prefix: Uint8Array | null,
  delimiter: Uint8Array,
): { readonly common: Uint8Array | null; readonly next: Uint8Array } {
  const at = indexOfBytes(key, delimiter, prefix?.length ?? 0);
  if (at < 0 || !startsWith(key, prefix ?? new Uint8Array()))
    return { common: null, next: keyAfter(key) };
  const common = key.slice(0, at + delimiter.length);
  return { common, next: prefixEnd(common) };
}
