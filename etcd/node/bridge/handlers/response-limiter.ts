/** Limits the total memory of unary responses that their clients have not read yet. */
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import type { CallContext } from '../common/call-context.ts';
import { CallFailed, canceled, outcomeUnknown } from '../common/status.ts';
import type { Unary } from '../upstream/types.ts';

export interface ResponseLimits {
  readonly mebibytes: number;
  /**
   * Responses up to this size are always sent, so that a put never fails because another client
   * reads slowly.
   */
  readonly smallBytes: number;
}

/** A small response uses less memory than its call. */
export const responseLimits: ResponseLimits = { mebibytes: 512, smallBytes: 4 * 1024 };

export const rangePath = 'kv/range';
export const mebibyte = 1024 * 1024;

export class ResponseLimiter {
  private readonly upstream: Unary;
  private readonly limits: ResponseLimits;
  private bytes = 0;

  constructor(upstream: Unary, limits: ResponseLimits) {
    this.upstream = upstream;
    this.limits = limits;
  }

  /** Returns the encoded response. Throws CallFailed. */
  async call(path: string, request: Uint8Array, context: CallContext): Promise<Uint8Array> {
    const response = await this.upstream.call(path, request, context);
    const { length } = response;
    if (length <= this.limits.smallBytes) return response;
    const { signal } = context;
    if (signal.aborted) throw canceled();
    if (this.bytes + length > this.limits.mebibytes * mebibyte) throw this.limitError(path);
    this.bytes += length;
    signal.addEventListener('abort', () => {
      this.bytes -= length;
    });
    return response;
  }

  /** Any call but a range may have changed something, so its outcome is unknown. */
  private limitError(path: string): CallFailed {
    if (path !== rangePath) return outcomeUnknown();
    const why = `large responses in flight have reached the limit of ${this.limits.mebibytes} MiB; set a limit on the range, or retry later`;
    return new CallFailed(GrpcCode.ResourceExhausted, `quorate bridge: ${why}`);
  }
}
