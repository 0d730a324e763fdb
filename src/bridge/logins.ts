/**
 * Logins. clientv3 logs in for every stream that it opens, and repeats a login that fails with
 * Unavailable. But it ignores the code of errors with etcd's texts, and then ends the watch for
 * good. So failures that may pass get that code and a text of their own.
 */
import { GrpcCode } from '../api/errors.ts';
import type { Asking } from './asking.ts';
import { CallFailed } from './status.ts';
import type { Unary } from './upstream.ts';

export const loginPath = 'auth/authenticate';

const passing: ReadonlySet<GrpcCode> = new Set([GrpcCode.Unavailable, GrpcCode.ResourceExhausted]);

export class Logins {
  private readonly upstream: Unary;

  constructor(upstream: Unary) {
    this.upstream = upstream;
  }

  /** The encoded response. Throws CallFailed. */
  async call(path: string, request: Uint8Array, asking: Asking): Promise<Uint8Array> {
    try {
      return await this.upstream.call(path, request, asking);
    } catch (error) {
      if (!(error instanceof CallFailed) || !passing.has(error.code)) throw error;
      throw new CallFailed(
        GrpcCode.Unavailable,
        `login is temporarily unavailable: ${error.message}`,
      );
    }
  }
}
