/** The requests of a watch stream, from the first one on. They wait until the service is there. */
import type { ServerDuplexStream } from '@grpc/grpc-js';
import { GrpcCode } from '../api/errors.ts';
import { guarded } from './faults.ts';
import { CallFailed } from './status.ts';

type Bytes = Uint8Array;

/** Bytes that may wait. They count with the requests of all clients (messages.ts). */
const waitingBytesMax = 4 * 1024 * 1024;

export class WatchRequests {
  private readonly waiting: Bytes[] = [];
  private take: ((request: Bytes) => void) | null = null;
  private readonly end: (why: CallFailed) => void;

  /** `end` is called if too much waits, or if handling a request throws. */
  constructor(call: ServerDuplexStream<Bytes, Bytes>, end: (why: CallFailed) => void) {
    this.end = end;
    let bytes = 0;
    // Reads at once, so that an invalid frame is refused at once.
    call.on('data', (request: Bytes) => {
      if (this.take) {
        this.take(request);
        return;
      }
      this.waiting.push(request);
      bytes += request.length;
      if (bytes > waitingBytesMax)
        end(
          new CallFailed(GrpcCode.ResourceExhausted, 'too many requests before the first response'),
        );
    });
  }

  /** Hands all requests to `take`, in order. */
  readBy(take: (request: Bytes) => void): void {
    this.take = guarded(this.end, take);
    for (const request of this.waiting.splice(0)) this.take(request);
  }
}
