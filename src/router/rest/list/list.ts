/**
 * GET /v1/kv: keys in order, in pages. The first page fixes the revision and all later pages read
 * at it, so the whole list is one consistent snapshot.
 */
import { KeyListSchema } from '../../../common/gen/browse_pb.js';
import { keyAfter } from '../../../common/util/bytes.ts';
import { prepareRange, prepareRead } from '../../../group/prepare.ts';
import { type Call, json, safeNumber, sendRequest } from '../../routing/call.ts';
import {
  bytes,
  choice,
  flag,
  integer,
  param,
  type QueryOf,
  timeout,
} from '../../routing/params.ts';
import { Refusal } from '../../routing/problems.ts';
import {
  notBefore,
  type ReadOptions,
  readOptionQuery,
  readOptions,
} from '../../routing/read-options.ts';
import { pastQuery, revisionOf, withReadRevision } from '../history/at.ts';
import { contains, type Interval, intervalOf } from '../keys/interval.ts';
import {
  type Cursor,
  cursor,
  encodeCursor,
  findByFingerprint,
  orderOf,
  type ParsedCursor,
} from './cursor.ts';
import { levelOf, listWithDelimiter } from './delimiter.ts';
import { type ListQuery, pageRequest, pageResponse, readPage } from './page.ts';

const defaultLimit = 100;
const limitMax = 1_000;
/**
 * The limit for `value_bytes`, which is meant for previews. Clients omit the option to get full
 * values.
 */
const valueBytesMax = 65_536;

export const listQuery = {
  contains: param({ type: 'string', minLength: 1 }, (given) => given || null, 'a non-empty string'),
  count_only: flag,
  counts: flag,
  cursor,
  delimiter: bytes,
  end: bytes,
  keys_only: flag,
  limit: integer(1, limitMax),
  min_mod_revision: integer(0, Number.MAX_SAFE_INTEGER),
  order: choice('asc', 'desc'),
  prefix: bytes,
  sort: choice('key', 'version', 'create', 'mod', 'value'),
  start: bytes,
  timeout,
  value_bytes: integer(0, valueBytesMax),
  ...pastQuery,
  ...readOptionQuery,
};

export async function list(call: Call, params: QueryOf<typeof listQuery>): Promise<Response> {
  const query = await readQuery(call, params);
  return withReadRevision(await serveList(call, params, query), query.revision);
}

function serveList(
  call: Call,
  params: QueryOf<typeof listQuery>,
  query: ListQuery,
): Promise<Response> {
  if (params.contains !== null) return search(call, params, query, params.contains);
  if (params.count_only) return countOnly(call, query);
  if (params.delimiter !== null) return listWithDelimiter(call, query, params.delimiter);
  if (params.counts) throw new Refusal('bad-request', 'counts requires delimiter');
  return listKeys(call, query);
}

async function listKeys(call: Call, query: ListQuery): Promise<Response> {
  // The cursor carries the count, so later pages read no more keys than they return.
  const withoutCount = query.cursor !== null;
  const data = await readPage(call, query, pageRequest(query), query.options, withoutCount);
  const { items, more } = data.message;
  const revision = query.cursor?.revision ?? query.revision ?? data.revision;
  const count = query.cursor?.count ?? data.message.count;
  const last = items.at(-1)?.kv;
  const order = query.descending ? 'desc' : 'asc';
  // Only a list sorted by key can continue after a key.
  const next =
    more && last !== undefined && query.sort === 'key'
      ? await encodeCursor({ kind: 'key', revision, count, order, key: last.key }, last)
      : null;
  const page = { items, prefixes: null, more, count, revision, next };
  return pageResponse(call, query, page, data.headers);
}

/**
 * Serves `contains=`. A range of any size can be searched page by page, and each page takes a
 * fraction of a second at most.
 */
async function search(
  call: Call,
  params: QueryOf<typeof listQuery>,
  query: ListQuery,
  text: string,
): Promise<Response> {
  const { interval, cursor, options, sort, descending } = query;
  if (params.count_only || params.delimiter !== null || sort !== 'key' || descending)
    throw new Refusal(
      'bad-request',
      'contains requires ascending key order, and cannot be combined with delimiter or count_only',
    );
  const value = {
    key: cursor ? keyAfter(cursor.key) : interval.key,
    rangeEnd: interval.rangeEnd,
    limit: query.limit,
    text: text.toLowerCase(),
    revision: BigInt(cursor?.revision ?? query.revision ?? 0),
    minModRevision: BigInt(query.minModRevision),
  };
  const valueBytes = query.keysOnly ? 0 : (query.valueBytes ?? undefined);
  const prepared = prepareRead({ case: 'searchKeys', value }, options.serializable);
  const data = await sendRequest(call, prepared, KeyListSchema, { options, valueBytes });
  const { kvs, valueSizes, more, last } = data.message;
  const revision = cursor?.revision ?? query.revision ?? data.revision;
  const next = last
    ? await encodeCursor({ kind: 'search', revision, count: 0, key: last.key }, last)
    : null;
  const items = kvs.map((kv, at) => ({ kv, size: valueSizes[at] }));
  return pageResponse(
    call,
    query,
    { items, prefixes: null, more, count: null, revision, next },
    data.headers,
  );
}

async function countOnly(call: Call, query: ListQuery): Promise<Response> {
  const request = pageRequest(query);
  request.countOnly = true;
  const { options } = query;
  const data = await sendRequest(call, prepareRange(request), KeyListSchema, { options });
  const revision = query.revision ?? data.revision;
  return json({ count: safeNumber(data.message.count), revision }, data.headers);
}

async function readQuery(call: Call, params: QueryOf<typeof listQuery>): Promise<ListQuery> {
  const interval = intervalOf(params);
  const sort = params.sort ?? 'key';
  const options = notBefore(readOptions(call.request, params), params.cursor?.revision ?? null);
  // A cursor carries its list's revision, so a time need not be resolved again.
  const isKnown = params.cursor !== null && params.at !== null && 'timeMs' in params.at;
  const revision = isKnown ? params.cursor.revision : await revisionOf(call, params, options);
  const cursor =
    params.cursor && (await resolveCursor(call, params, params.cursor, interval, options));
  if (cursor !== null) {
    if (revision !== null && revision !== cursor.revision) {
      throw new Refusal('bad-request', 'the cursor belongs to a different revision');
    }
    if (sort !== 'key') throw new Refusal('bad-request', 'cursor requires sort=key');
    const flatKind = params.contains === null ? 'key' : 'search';
    const kind = params.delimiter === null ? flatKind : 'level';
    if (cursor.kind !== kind || !contains(interval, cursor.key)) {
      throw new Refusal('bad-request', 'the cursor belongs to a different query');
    }
  }
  return {
    interval,
    prefix: params.prefix ?? new Uint8Array(0),
    limit: params.limit ?? defaultLimit,
    revision,
    cursor,
    keysOnly: params.keys_only,
    valueBytes: params.value_bytes,
    withCounts: params.counts,
    sort,
    descending: orderOf(params.order, cursor?.order) === 'desc',
    options,
    minModRevision: params.min_mod_revision ?? 0,
  };
}

async function resolveCursor(
  call: Call,
  { prefix, delimiter }: QueryOf<typeof listQuery>,
  { position, ...pinned }: ParsedCursor,
  interval: Interval,
  options: ReadOptions,
): Promise<Cursor> {
  if (position instanceof Uint8Array) return { ...pinned, key: position };
  const last = await findByFingerprint(call, interval, pinned.revision, position, options);
  const key = delimiter === null ? last : levelOf(last, prefix, delimiter).next;
  return { ...pinned, key };
}
