/**
 * Limits the memory of answers that their clients have not taken yet, over all calls with one
 * answer.
 */
import { GrpcCode } from '../api/errors.ts';
import type { Asking } from './asking.ts';
import { CallFailed, canceled, outcomeUnknown } from './status.ts';
import type { Unary } from './upstream.ts';

export interface AnswerLimits {
  readonly mebibytes: number;
  /**
   * Answers up to this size are always given, so that no put fails because somebody else does not
   * read.
   */
  readonly smallBytes: number;
}

/** A small answer costs less memory than its call. */
export const answerLimits: AnswerLimits = { mebibytes: 512, smallBytes: 4 * 1024 };

export const rangePath = 'kv/range';
export const mebibyte = 1024 * 1024;

export class Answers {
  private readonly upstream: Unary;
  private readonly limits: AnswerLimits;
  private bytes = 0;

  constructor(upstream: Unary, limits: AnswerLimits) {
    this.upstream = upstream;
    this.limits = limits;
  }

  /** The encoded response. Throws CallFailed. */
  async call(path: string, request: Uint8Array, asking: Asking): Promise<Uint8Array> {
    const answer = await this.upstream.call(path, request, asking);
    const { length } = answer;
    if (length <= this.limits.smallBytes) return answer;
    const { signal } = asking;
    if (signal.aborted) throw canceled();
    if (this.bytes + length > this.limits.mebibytes * mebibyte) throw this.refusal(path);
    this.bytes += length;
    signal.addEventListener('abort', () => {
      this.bytes -= length;
    });
    return answer;
  }

  /** Any call but a range may have changed something, so its outcome is unknown. */
  private refusal(path: string): CallFailed {
    if (path !== rangePath) return outcomeUnknown();
    const why = `large responses in flight have reached the limit of ${this.limits.mebibytes} MiB; set a limit on the range, or retry later`;
    return new CallFailed(GrpcCode.ResourceExhausted, `quorate-grpc: ${why}`);
  }
}
