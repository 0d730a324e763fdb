/**
 * Serves KV.Range with responses as large as etcd's. If the service refuses a range because of its
 * size, the bridge reads it in pages and sends them as one message (etcd/node/bridge/README.md).
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type RangeRequest,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
} from '../../../../src/common/gen/rpc_pb.js';
import {
  isPageable,
  type PageSizes,
  pagesOf,
  type RangePage,
} from '../../../../src/common/protocol/encoding/range-pages.ts';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { maxReplyBytes } from '../../../../src/common/protocol/limits.ts';
import { type CallContext, withSignal } from '../common/call-context.ts';
import { CallFailed, isEtcdError } from '../common/status.ts';
import type { Unary } from '../upstream/types.ts';
import { mebibyte, rangePath } from './response-limiter.ts';

/** The largest message that etcd's clients accept. */
export const rangeBytesMax = 2 ** 31 - 1;
/**
 * A range keeps at most this much in memory. The remainder is read twice: once for its length, and
 * once to be sent.
 */
export const keptBytesMax = 64 * mebibyte;
const pageSizes: PageSizes = {
  bytesMax: maxReplyBytes,
  bytes: maxReplyBytes / 2,
  recordsFirst: 1,
  growthMax: Number.POSITIVE_INFINITY,
};
/**
 * The maximum number of attempts for a range without a revision, which restarts when a compaction
 * overtakes its pages.
 */
const attemptsMax = 5;

/**
 * An encoded response in parts. The total is needed first, because a gRPC frame begins with the
 * length of its message.
 */
export interface ChunkedResponse {
  readonly bytes: number;
  readonly parts: AsyncIterable<Uint8Array>;
}

/** A page counts toward the response memory limit until it is dropped. */
interface CountedPage extends RangePage {
  drop(): void;
}

export class Ranges {
  private readonly upstream: Unary;
  private readonly bytesMax: number;
  private readonly keptBytesMax: number;

  /** `upstream` counts each response until its call ends. */
  constructor(upstream: Unary, bytesMax: number, keptMax: number) {
    this.upstream = upstream;
    this.bytesMax = bytesMax;
    this.keptBytesMax = keptMax;
  }

  /** Throws CallFailed. */
  async call(
    path: string,
    request: Uint8Array,
    context: CallContext,
  ): Promise<Uint8Array | ChunkedResponse> {
    try {
      return await this.upstream.call(path, request, context);
    } catch (error) {
      if (!isEtcdError(error, 'ReplyTooLarge')) throw error;
      const range = fromBinary(RangeRequestSchema, request);
      if (!isPageable(range)) throw error;
      return this.readWithRetries(range, context);
    }
  }

  /**
   * A range without a revision never fails as compacted: it is read again at the newer revision.
   */
  private async readWithRetries(
    range: RangeRequest,
    context: CallContext,
  ): Promise<ChunkedResponse> {
    for (let attempts = 1; ; attempts += 1) {
      const kept: CountedPage[] = [];
      try {
        return await this.readInPages(range, context, kept);
      } catch (error) {
        for (const page of kept) page.drop();
        const isOvertaken = range.revision <= 0n && isEtcdError(error, 'Compacted');
        if (!isOvertaken || attempts === attemptsMax) throw error;
      }
    }
  }

  private async readInPages(
    range: RangeRequest,
    context: CallContext,
    kept: CountedPage[],
  ): Promise<ChunkedResponse> {
    let response: RangeResponse | undefined;
    let bytes = 0;
    let keepsAll = true;
    for await (const page of this.pages(range, context)) {
      bytes += page.records.length;
      if (bytes > this.bytesMax) throw this.tooLarge();
      keepsAll &&= bytes <= this.keptBytesMax || kept.length === 0;
      if (keepsAll) kept.push(page);
      else page.drop();
      // The first page has the count of all keys, and the revision from which clients continue with
      // a watch.
      response ??= page.response;
      response.more = page.response.more;
    }
    const head = toBinary(RangeResponseSchema, response ?? create(RangeResponseSchema));
    const rest = keepsAll ? null : (kept.at(-1)?.rest ?? null);
    return { bytes: head.length + bytes, parts: this.parts(head, kept, rest, context) };
  }

  private async *parts(
    head: Uint8Array,
    kept: readonly CountedPage[],
    rest: RangeRequest | null,
    context: CallContext,
  ): AsyncGenerator<Uint8Array, void> {
    yield head;
    for (const { records } of kept) yield records;
    if (rest === null) return;
    // A member may be behind the one that was read first.
    const linearizable = create(RangeRequestSchema, { ...rest, serializable: false });
    for await (const page of this.pages(linearizable, context)) {
      yield page.records;
      page.drop();
    }
  }

  private async *pages(
    range: RangeRequest,
    context: CallContext,
  ): AsyncGenerator<CountedPage, void> {
    let call = new AbortController();
    const fetchPage = (pageRequest: RangeRequest) => {
      call = new AbortController();
      const signal = AbortSignal.any([context.signal, call.signal]);
      return this.upstream.call(
        rangePath,
        toBinary(RangeRequestSchema, pageRequest),
        withSignal(signal, context),
      );
    };
    for await (const page of pagesOf(range, pageSizes, fetchPage, isEtcdError)) {
      const counted = call;
      yield { ...page, drop: () => counted.abort() };
    }
  }

  private tooLarge(): CallFailed {
    const why = `the response is larger than ${this.bytesMax} bytes; set a limit and read the range in pages`;
    return new CallFailed(GrpcCode.ResourceExhausted, `quorate bridge: ${why}`);
  }
}
