/**
 * Forwards logins. clientv3 logs in for every stream that it opens, and retries a login that fails
 * with Unavailable. But it ignores the code of errors that have etcd's messages, and then closes
 * the watch permanently. So transient failures get that code and a different message.
 */
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import type { CallContext } from '../common/call-context.ts';
import { CallFailed } from '../common/status.ts';
import type { Unary } from '../upstream/types.ts';

export const loginPath = 'auth/authenticate';

const transientCodes: ReadonlySet<GrpcCode> = new Set([
  GrpcCode.Unavailable,
  GrpcCode.ResourceExhausted,
]);

export class Logins {
  private readonly upstream: Unary;

  constructor(upstream: Unary) {
    this.upstream = upstream;
  }

  /** Returns the encoded response. Throws CallFailed. */
  async call(path: string, request: Uint8Array, context: CallContext): Promise<Uint8Array> {
    try {
      return await this.upstream.call(path, request, context);
    } catch (error) {
      if (!(error instanceof CallFailed) || !transientCodes.has(error.code)) throw error;
      throw new CallFailed(
        GrpcCode.Unavailable,
        `login is temporarily unavailable: ${error.message}`,
      );
    }
  }
}
