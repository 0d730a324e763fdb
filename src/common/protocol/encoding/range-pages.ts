/**
 * Reads a range in pages: the keys at one revision, in the requested order, in as many responses as
 * their size requires. The records stay encoded. The router streams them to its client, and the
 * bridge joins them.
 */
import { clone, fromBinary } from '@bufbuild/protobuf';
import { BinaryReader } from '@bufbuild/protobuf/wire';
import {
  RangeRequest_SortOrder as Order,
  type RangeRequest,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
  RangeRequest_SortTarget as Target,
} from '../../gen/rpc_pb.js';
import { joinBytes } from '../../util/bytes.ts';
import type { EtcdErrorName } from '../errors.ts';
import { maxRequestBytes } from '../limits.ts';

export interface RangePage {
  /** The response without its records. */
  readonly response: RangeResponse;
  /** Encoded as in a RangeResponse, so records of several pages can be joined. */
  readonly records: Uint8Array;
  readonly recordsCount: number;
  /** The key of the last record, or empty if the page has none. */
  readonly lastKey: Uint8Array;
  /** The request for the next page, at the revision of this one. Null on the last page. */
  readonly rest: RangeRequest | null;
}

/** The bytes that a member counts for a record in addition to its key and value. */
const recordOverheadBytes = 128;

export interface PageSizes {
  /** The maximum size of a response. */
  readonly bytesMax: number;
  /** The target size of a page. Records vary in size, so it must leave some headroom. */
  readonly bytes: number;
  /** The number of records on the first page, if they fit into a response. */
  readonly recordsFirst: number;
  /** The largest factor by which the number of records may grow from one page to the next. */
  readonly growthMax: number;
}

/**
 * Only a range in key order can be paged, because only then does a page determine where the next
 * one begins.
 */
export function isPageable({ sortTarget }: RangeRequest): boolean {
  return sortTarget === Target.KEY;
}

/**
 * `send` returns the encoded response for one page. Its errors are rethrown, except for
 * ReplyTooLarge, after which a smaller page is requested.
 */
export async function* pagesOf(
  original: RangeRequest,
  sizes: PageSizes,
  send: (request: RangeRequest) => Promise<Uint8Array>,
  isNamed: (error: unknown, name: EtcdErrorName) => boolean,
): AsyncGenerator<RangePage, void> {
  // This many records always fit into one response, because each of them once fit into a request.
  const recordsMin = Math.floor(sizes.bytesMax / (maxRequestBytes + recordOverheadBytes));
  let recordsMax = Math.max(recordsMin, sizes.recordsFirst);
  for (let rest: RangeRequest | null = original; rest !== null;) {
    const next = clone(RangeRequestSchema, rest);
    if (next.limit <= 0n || next.limit > recordsMax) next.limit = BigInt(recordsMax);
    let message: Uint8Array;
    try {
      message = await send(next);
    } catch (error) {
      if (!isNamed(error, 'ReplyTooLarge') || recordsMax <= recordsMin) throw error;
      recordsMax = Math.max(recordsMin, Math.floor(recordsMax / 4));
      continue;
    }
    const page = pageIn(message, rest);
    yield page;
    rest = page.rest;
    const recordBytes = page.records.length / page.recordsCount + recordOverheadBytes;
    const recordsEstimate = Math.floor(sizes.bytes / recordBytes);
    recordsMax = Math.max(recordsMin, Math.min(recordsEstimate, sizes.growthMax * recordsMax));
  }
}

/** Relies on protobuf encoders writing the records of a list one after another. */
function pageIn(message: Uint8Array, original: RangeRequest): RangePage {
  const reader = new BinaryReader(message);
  let [start, last, end] = [0, 0, 0];
  let recordsCount = 0;
  while (reader.pos < reader.len) {
    const at = reader.pos;
    const [field, wireType] = reader.tag();
    reader.skip(wireType, field);
    if (field !== RangeResponseSchema.field.kvs.number) continue;
    if (recordsCount === 0) start = at;
    recordsCount += 1;
    [last, end] = [at, reader.pos];
  }
  const rest = joinBytes([message.subarray(0, start), message.subarray(end)]);
  const [lastRecord] = fromBinary(RangeResponseSchema, message.subarray(last, end)).kvs;
  const response = fromBinary(RangeResponseSchema, rest);
  const lastKey = lastRecord?.key ?? new Uint8Array();
  return {
    response,
    recordsCount,
    lastKey,
    records: message.subarray(start, end),
    rest: response.more ? nextRequest(response, recordsCount, lastKey, original) : null,
  };
}

/** Returns null if the page has reached the range's limit. */
function nextRequest(
  { header }: RangeResponse,
  recordsCount: number,
  lastKey: Uint8Array,
  original: RangeRequest,
): RangeRequest | null {
  const rest = clone(RangeRequestSchema, original);
  if (rest.limit > 0n) {
    rest.limit -= BigInt(recordsCount);
    if (rest.limit <= 0n) return null;
  }
  if (rest.revision <= 0n) rest.revision = header?.revision ?? 0n;
  if (rest.sortOrder === Order.DESCEND) rest.rangeEnd = lastKey;
  else rest.key = joinBytes([lastKey, new Uint8Array(1)]);
  return rest;
}
