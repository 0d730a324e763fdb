/** The interval at which watches with `progress_notify` receive progress notifications. */
import { timerMaxMs } from '../../src/common/protocol/limits.ts';
import { parseDuration } from '../../src/group/deadline.ts';
import { notifyEveryMsDefault } from '../../src/watch/etcd-stream.ts';

/** etcd's shortest interval. */
const notifyEveryMsMin = 100;

/**
 * The header in which a client sets the interval for its stream, such as `5s`. The gRPC bridge
 * sends it for all its streams.
 */
export const notifyHeader = 'quorate-watch-progress-notify-interval';

export function notifyEveryMs(request: Request): number {
  const ms = parseDuration(request.headers.get(notifyHeader) ?? '');
  return ms >= notifyEveryMsMin && ms <= timerMaxMs ? ms : notifyEveryMsDefault;
}
