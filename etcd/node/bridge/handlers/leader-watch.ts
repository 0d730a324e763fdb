/**
 * Ends streams that require a leader when the group has none. All of them share one watch at the
 * service. That watch has no key and contacts no member, so it keeps no member awake.
 */
import type { WebSocket } from 'ws';
import type { CallContext } from '../common/call-context.ts';
import { type CallFailed, failureOf, isEtcdError } from '../common/status.ts';
import type { Upstream } from '../upstream/upstream.ts';

type EndStream = (why: CallFailed) => void;

/** The delay before reconnecting after the watch has ended for another reason. */
const reconnectDelayMs = 5_000;

export class LeaderWatch {
  private readonly upstream: Pick<Upstream, 'openWatch'>;
  private readonly ends = new Set<EndStream>();
  private socket: WebSocket | null = null;
  private timer: NodeJS.Timeout | undefined;

  constructor(upstream: Pick<Upstream, 'openWatch'>) {
    this.upstream = upstream;
  }

  /** Calls `end` when there is no leader, unless the returned function was called first. */
  add(context: CallContext, end: EndStream): () => void {
    this.ends.add(end);
    if (this.ends.size === 1) this.open(context);
    return () => {
      if (this.ends.delete(end) && this.ends.size === 0) this.close();
    };
  }

  private open(context: CallContext): void {
    const socket = this.upstream.openWatch(context);
    this.socket = socket;
    socket.on('message', (data: Buffer, isBinary) => {
      const why = isBinary ? null : failureOf(503, data);
      if (this.socket !== socket || why === null || !isEtcdError(why, 'NoLeader')) return;
      const ends = [...this.ends];
      this.ends.clear();
      this.close();
      for (const end of ends) end(why);
    });
    socket.on('error', () => {});
    socket.on('close', () => {
      if (this.socket === socket)
        this.timer = setTimeout(() => this.open(context), reconnectDelayMs).unref();
    });
  }

  private close(): void {
    clearTimeout(this.timer);
    this.socket?.terminate();
    this.socket = null;
  }
}
