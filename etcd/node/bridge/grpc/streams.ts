/**
 * Tracks the open streams. They never end by themselves, so a stopping bridge ends them with the
 * code that makes clients reconnect elsewhere.
 */
import { type CallFailed, unreachable } from '../common/status.ts';

type EndStream = (why: CallFailed) => void;

export class Streams {
  private readonly ends = new Set<EndStream>();
  private isStopping = false;

  /** Calls `end` at most once, unless the returned function was called first. */
  add(end: EndStream): () => void {
    if (this.isStopping) queueMicrotask(() => end(stopping()));
    else this.ends.add(end);
    return () => this.ends.delete(end);
  }

  stop(): void {
    this.isStopping = true;
    const ends = [...this.ends];
    this.ends.clear();
    for (const end of ends) end(stopping());
  }
}

const stopping = () => unreachable('this bridge is stopping');
