/**
 * Tracks one HTTP request's share of the isolate's memory budget: first its body, then the member's
 * reply, and finally the response until the client has read it. A request with a small body and
 * response holds nothing.
 */

import { type LargeBody, largeReplyBytes, sendCounted } from '../../common/memory/send.ts';
import { Reservation, Share } from '../../common/memory/share.ts';
import { keepShape } from '../../common/util/keep-shape.ts';
import { type Deadline, remainingMs } from '../../group/deadline.ts';
import { copiesOfReply } from '../../group/post.ts';
import { endOf } from './stream-ends.ts';

/** A smaller share is not worth a listener. It expires at the deadline if the client disconnects. */
const listenFromBytes = 128 * 1024;

export type BodyStage = 'streams' | 'uploads' | 'requests';

type Incoming = Pick<Request, 'method'> & Partial<Pick<Request, 'signal'>>;

export class RequestMemory {
  private readonly request: Incoming;
  private readonly deadline: Deadline;
  private body: Share | null = null;
  private reply: Share | null = null;
  private isListening = false;
  private isReleased = false;

  constructor(request: Incoming, deadline: Deadline) {
    this.request = request;
    this.deadline = deadline;
  }

  /** Moves the body on to the next stage. Returns false if no memory became available in time. */
  async reserve(stage: BodyStage, bytes: number): Promise<boolean> {
    const leftMs = () => (this.isReleased ? 0 : remainingMs(this.deadline));
    const share = new Reservation(stage, leftMs());
    this.listen(bytes);
    const isTaken = !this.isReleased && (await share.take(bytes, { leftMs }));
    this.body?.release();
    this.body = share;
    if (this.isReleased) share.release();
    return isTaken && !this.isReleased;
  }

  /** Counts a member's reply instead of the previous one. */
  holdReply(bytes: number): void {
    if (bytes < largeReplyBytes || this.isReleased) this.reply?.release();
    else {
      this.reply ??= new Share('responses', Math.max(0, remainingMs(this.deadline)));
      this.reply.set(copiesOfReply * bytes);
      this.listen(bytes);
    }
  }

  /**
   * Streams the response to a large reply at once, so `finish` does not have to read it back. Returns null if the
   * caller can send an ordinary response.
   */
  streamIfLarge(body: LargeBody, init: ResponseInit): Response | null {
    if (this.reply === null || this.request.method === 'HEAD') return null;
    this.reply.release();
    this.reply = null;
    return new Response(sendCounted(body, 'responses', this.request.signal), init);
  }

  /** Releases everything. A large response is then counted until the client has read it. */
  finish(response: Response): Response | Promise<Response> {
    this.release();
    // A stream counts its own memory.
    const isLarge = this.reply !== null && response.body !== null && endOf(response) === undefined;
    return isLarge && this.request.method !== 'HEAD' ? this.send(response) : response;
  }

  release(): void {
    this.isReleased = true;
    this.body?.release();
    this.reply?.release();
  }

  private async send(response: Response): Promise<Response> {
    const body = new Uint8Array(await response.arrayBuffer());
    const { status, headers } = response;
    return new Response(sendCounted(body, 'responses', this.request.signal), { status, headers });
  }

  private listen(bytes: number): void {
    if (this.isListening || bytes < listenFromBytes) return;
    this.isListening = true;
    this.request.signal?.addEventListener('abort', () => this.release());
  }
}

keepShape(new RequestMemory({ method: '' }, { atMs: Number.NaN, byClient: false }));
