/**
 * Reads the chunks for snapshot messages (src/node-do/peers/README.md). The core names a follower
 * and the start of its next chunk. Only one such message is in flight at a time, so a message to a
 * distant follower carries several chunks.
 *
 * Each chunk is read in its own event, so that the leader's turns stay short and other members in
 * the same process can run.
 */

import { joinBytes } from '../../common/util/bytes.ts';
import type { Chunk } from '../../kv/snapshot/source.ts';
import type { MemberId, Message, Snapshot } from '../../raft/types.ts';
import { inPages } from '../pages.ts';

/** The receiver writes all chunks of a message in one turn. */
export const chunksPerMessageMax = 8;

/**
 * How long a reply may take. A leader whose quorum needs this follower steps down after half a
 * second without a reply (electionTimeoutMs).
 */
const replyWithinMs = 400;
/**
 * A message to a distant follower is retransmitted after two round trips (retransmission.ts), so
 * its reply may take this many round trips.
 */
const farFactor = 1.5;

export interface ChunkSource {
  /** The size of one chunk, which a single large version may exceed. */
  readonly chunkBytesMax: number;
  yieldTurn(): Promise<void>;
  /** Returns the snapshot's chunk at that cursor, or null if the snapshot is closed. */
  read(id: string, cursor: string, bytesMax: number): Chunk | null;
  /** The largest message that the link to this follower carries without a long delay. */
  windowBytes(to: MemberId): number;
  now(): number;
  /** Whether the latency to this follower is so high that larger messages are faster. */
  isFar(to: MemberId): boolean;
  /** The network round trip, without the follower's work. */
  roundTripMs(to: MemberId): number;
  send(message: Message): void;
}

type Request = Message & Snapshot;

interface Transfer {
  request: Request;
  readonly begunAt: number;
  readonly chunksMax: number;
  isOver: boolean;
}

export class ChunkSender {
  private readonly source: ChunkSource;
  /** The last message to each follower. */
  private readonly transfers = new Map<MemberId, Transfer>();

  constructor(source: ChunkSource) {
    this.source = source;
  }

  async send(request: Request): Promise<void> {
    const previous = this.transfers.get(request.to);
    const isRepeated = previous !== undefined && isSameChunk(previous.request, request);
    if (isRepeated && !previous.isOver) {
      // The message has not been sent yet. It will carry the leader's newest state.
      previous.request = request;
      return;
    }
    const begunAt = this.source.now();
    // A repeated message may have been too large for the link, since a call times out after a
    // second. So the size starts small and grows, like a congestion window.
    const chunksMax = isRepeated || !previous ? 1 : this.nextChunkCount(previous, begunAt);
    const limited = this.limited(chunksMax, request.to);
    const transfer = { request, begunAt, isOver: false, chunksMax: limited };
    this.transfers.set(request.to, transfer);
    // The follower may have requested another chunk meanwhile.
    const isWanted = () => this.transfers.get(request.to) === transfer;
    const chunk = await inPages(this.source, this.read(transfer), isWanted).finally(() => {
      transfer.isOver = true;
    });
    if (chunk) this.source.send({ ...transfer.request, chunk });
  }

  /** Doubles the size if the reply would still arrive in time. */
  private nextChunkCount({ request, begunAt, chunksMax }: Transfer, now: number): number {
    const tookMs = now - begunAt;
    const networkMs = Math.min(tookMs, this.source.roundTripMs(request.to));
    const withinMs = Math.max(replyWithinMs, farFactor * networkMs);
    if (tookMs > withinMs) return Math.max(1, chunksMax / 2);
    const workMs = tookMs - networkMs;
    return tookMs + workMs <= withinMs ? 2 * chunksMax : chunksMax;
  }

  /**
   * Larger messages are no faster for a nearby follower, which may also run in the leader's
   * process.
   */
  private limited(chunksMax: number, to: MemberId): number {
    return this.source.isFar(to) ? Math.min(chunksMax, chunksPerMessageMax) : 1;
  }

  /** Returns null if the snapshot is closed, so that nothing is sent (consensus rule 5). */
  private *read({ request, chunksMax }: Transfer): Generator<void, Chunk | null> {
    const { snapshot, cursor } = request;
    const parts: Uint8Array[] = [];
    const windowBytes = this.source.windowBytes(request.to);
    const chunkBytes = Math.min(this.source.chunkBytesMax, windowBytes);
    const count = Math.min(chunksMax, Math.floor(windowBytes / chunkBytes));
    let bytesLeft = count * chunkBytes;
    let next: string | null = cursor;
    while (next !== null && parts.length < count && bytesLeft > 0) {
      yield;
      const chunk = this.source.read(snapshot.id, next, chunkBytes);
      if (!chunk) return null;
      parts.push(chunk.data);
      bytesLeft -= chunk.data.length;
      next = chunk.next;
    }
    // Concatenated protobuf messages decode as one message with all their fields.
    return { data: joinBytes(parts), next };
  }
}

function isSameChunk(a: Request, b: Request): boolean {
  return a.snapshot.id === b.snapshot.id && a.cursor === b.cursor;
}
