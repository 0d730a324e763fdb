/**
 * Returns a bridge call context for tests in which the caller does not matter: anonymous, and
 * without a deadline.
 */
import type { CallContext } from '../../etcd/node/bridge/common/call-context.ts';

export function testCallContext(more: Partial<CallContext> = {}): CallContext {
  const { signal = new AbortController().signal } = more;
  return {
    userToken: '',
    certifiedUser: '',
    requiresLeader: false,
    dialled: null,
    clientAddress: '',
    deadline: Number.POSITIVE_INFINITY,
    signal,
    get isOver() {
      return signal.aborted;
    },
    ...more,
  };
}
