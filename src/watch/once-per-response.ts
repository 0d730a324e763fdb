/**
 * Many streams receive the same events, one after another. Their responses differ at most in the
 * watch ID, so each response is encoded once per ID.
 */
import type { WatchResponse } from '../common/gen/rpc_pb.js';

/** The cache is cleared when it exceeds this size. A single response may be larger. */
const cachedBytesMax = 256 * 1024;

export function oncePerResponse<T extends string | Uint8Array>(
  encode: (response: WatchResponse) => T,
): (response: WatchResponse) => T {
  const byWatchId = new Map<bigint, T>();
  let bytes = 0;
  let last: WatchResponse | null = null;
  return (response) => {
    if (response.events.length === 0) return encode(response);
    const isRepeated = last !== null && isSameExceptId(last, response);
    const cached = isRepeated ? byWatchId.get(response.watchId) : undefined;
    if (cached !== undefined) return cached;
    if (!isRepeated || bytes > cachedBytesMax) {
      byWatchId.clear();
      bytes = 0;
      last = response;
    }
    const encoded = encode(response);
    byWatchId.set(response.watchId, encoded);
    bytes += encoded.length;
    return encoded;
  };
}

function isSameExceptId(a: WatchResponse, b: WatchResponse): boolean {
  return (
    a.events.length === b.events.length &&
    a.events.every((event, at) => event === b.events[at]) &&
    a.fragment === b.fragment &&
    a.header?.revision === b.header?.revision &&
    a.header?.raftTerm === b.header?.raftTerm &&
    a.header?.memberId === b.header?.memberId &&
    a.header?.clusterId === b.header?.clusterId
  );
}
