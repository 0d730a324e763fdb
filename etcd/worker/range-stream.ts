/**
 * /v3/kv/range_stream: RangeStream of etcd 3.7, which etcd offers only over gRPC. Merged, the
 * messages equal the response to a Range with the same request. Each message is one page, all at
 * the same revision. A page is read only when the client has consumed the previous one, so a stream
 * holds one page in memory.
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import {
  RangeRequest_SortOrder as Order,
  type RangeRequest,
  RangeRequestSchema,
  RangeResponseSchema,
  RangeStreamResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import {
  isPageable,
  type PageSizes,
  pagesOf,
  type RangePage,
} from '../../src/common/protocol/encoding/range-pages.ts';
import { type EtcdErrorName, GrpcCode } from '../../src/common/protocol/errors.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { joinBytes } from '../../src/common/util/bytes.ts';
import { confirmedError } from '../../src/control/tenants/refusal.ts';
import { parseGrpcTimeout, startDeadline } from '../../src/group/deadline.ts';
import { hiddenHistoryAdvice } from '../../src/group/hidden-history.ts';
import { prepareRange } from '../../src/group/prepare.ts';
import { sendPrepared } from '../../src/group/send-prepared.ts';
import { streamBytes } from '../../src/router/http/byte-stream.ts';
import { gatewayError, streamRefusal } from '../../src/router/http/errors.ts';
import { toBytes } from './format.ts';
import { type GatewayCall, readRequest } from './request.ts';

const MiB = 1024 * 1024;
/**
 * The limit leaves room for one of the largest records above the target size. Pages grow gradually,
 * because large records may follow small ones, and reading an oversized page is wasted work.
 */
const pageSizes: PageSizes = { bytesMax: 3 * MiB, bytes: MiB, recordsFirst: 100, growthMax: 2 };

class Refused extends Error {
  override readonly name = 'Refused';
  readonly error: EtcdErrorName;
  readonly reason: string;

  constructor(error: EtcdErrorName, reason = '') {
    super(error);
    this.reason = reason;
    this.error = error;
  }
}

const isNamed = (error: unknown, name: EtcdErrorName) =>
  error instanceof Refused && error.error === name;

type FetchPage = (request: RangeRequest) => Promise<Uint8Array>;

export async function rangeStream(call: GatewayCall): Promise<Response> {
  const rangeRequest = readRequest(RangeRequestSchema, call);
  if (rangeRequest instanceof Response) return rangeRequest;
  const unsupported = unsupportedIn(rangeRequest);
  if (unsupported !== null)
    return gatewayError(GrpcCode.Unimplemented, `RangeStream does not support ${unsupported}`);
  const fetchPage = pageFetcherOf(call);
  const pages = pagesOf(rangeRequest, pageSizes, fetchPage, isNamed);
  try {
    // Until the first page has arrived, an error can still set the HTTP status.
    const first = (await pages.next()).value as RangePage;
    const { format } = call.payload;
    const messages = messagesOf(rangeRequest, first, pages, fetchPage);
    return streamBytes(call.request, format.headers, partsOf(messages, call)).response;
  } catch (error) {
    if (error instanceof Refused) return streamRefusal(error.error, error.reason);
    throw error;
  }
}

/** Returns the option that prevents streaming, as in etcd, or null if the range can be streamed. */
function unsupportedIn(rangeRequest: RangeRequest): string | null {
  if (!isPageable(rangeRequest) || rangeRequest.sortOrder === Order.DESCEND)
    return 'custom sort orders';
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = rangeRequest;
  const bounds = [minModRevision, maxModRevision, minCreateRevision, maxCreateRevision];
  return bounds.some((bound) => bound !== 0n) ? 'revision filters' : null;
}

/** Each page has the default deadline. The stream as a whole has only the client's deadline. */
function pageFetcherOf(call: GatewayCall): FetchPage {
  const timeout = call.request.headers.get('grpc-timeout');
  const endMs = timeout ? steadyMs() + parseGrpcTimeout(timeout) : Number.POSITIVE_INFINITY;
  return async (request) => {
    const defaultDeadline = startDeadline(null, steadyMs());
    const deadline =
      endMs < defaultDeadline.atMs ? { atMs: endMs, byClient: true } : defaultDeadline;
    const more = { withoutCount: true, replyBytesMax: pageSizes.bytesMax };
    const result = await sendPrepared({ ...call, deadline }, prepareRange(request), more);
    if (!result.ok)
      throw new Refused(result.error, result.detail === hiddenHistoryAdvice ? result.detail : '');
    return result.response;
  };
}

/**
 * Yields encoded RangeStreamResponses. As in etcd, only the last one has the fields other than the
 * records.
 */
async function* messagesOf(
  rangeRequest: RangeRequest,
  first: RangePage,
  pages: AsyncGenerator<RangePage, void>,
  fetchPage: FetchPage,
): AsyncGenerator<Uint8Array, void> {
  const { header } = first.response;
  let count = 0;
  for (
    let page: RangePage | undefined = first;
    page;
    page = (await pages.next()).value ?? undefined
  ) {
    const { more, count: counted } = page.response;
    count += page.recordsCount;
    if (more && count !== Number(rangeRequest.limit)) {
      yield messageOf(page.records);
      continue;
    }
    const left = more
      ? await countAfter(page.lastKey, rangeRequest, header?.revision, fetchPage)
      : 0n;
    const total = rangeRequest.countOnly ? counted : BigInt(count) + left;
    const rest = create(RangeResponseSchema, { ...(header && { header }), more, count: total });
    yield messageOf(toBinary(RangeResponseSchema, rest), page.records);
  }
}

/** Counts the keys of the range that the limit has cut off. */
async function countAfter(
  lastKey: Uint8Array,
  { rangeEnd, revision, serializable }: RangeRequest,
  current: bigint | undefined,
  fetchPage: FetchPage,
): Promise<bigint> {
  const key = joinBytes([lastKey, new Uint8Array(1)]);
  const at = revision > 0n ? revision : (current ?? 0n);
  const rest = { key, rangeEnd, revision: at, serializable, countOnly: true };
  return fromBinary(RangeResponseSchema, await fetchPage(create(RangeRequestSchema, rest))).count;
}

/** `parts` together are an encoded RangeResponse. */
function messageOf(...parts: Uint8Array[]): Uint8Array {
  const { number } = RangeStreamResponseSchema.field.rangeResponse;
  return new BinaryWriter().tag(number, WireType.LengthDelimited).bytes(joinBytes(parts)).finish();
}

async function* partsOf(
  messages: AsyncIterable<Uint8Array>,
  call: GatewayCall,
): AsyncGenerator<Uint8Array, void> {
  const { format } = call.payload;
  try {
    for await (const message of messages)
      yield toBytes(format.encodedPart(RangeStreamResponseSchema, message));
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    yield toBytes(format.lastPart(await confirmedError(call, error.error)));
  }
}
