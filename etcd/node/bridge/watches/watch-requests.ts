/** Buffers the requests of a watch stream until the connection to the service is ready. */
import type { ServerDuplexStream } from '@grpc/grpc-js';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { guarded } from '../common/faults.ts';
import { CallFailed } from '../common/status.ts';

type Bytes = Uint8Array;

/** Ends a stream, once. The error is null if the client has disconnected. */
export type EndWatch = (why: CallFailed | null) => void;

/** The limit on buffered bytes. They also count toward the total of all clients (message-memory.ts). */
const waitingBytesMax = 4 * 1024 * 1024;

export class WatchRequests {
  private readonly waiting: Bytes[] = [];
  private handler: ((request: Bytes) => void) | null = null;
  private readonly end: (why: CallFailed) => void;

  /** `end` is called if too much waits, or if handling a request throws. */
  constructor(call: ServerDuplexStream<Bytes, Bytes>, end: (why: CallFailed) => void) {
    this.end = end;
    let bytes = 0;
    // Reads at once, so that an invalid frame is refused at once.
    call.on('data', (request: Bytes) => {
      if (this.handler) {
        this.handler(request);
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

  /** Passes all requests to `handler`, in order. */
  consume(handler: (request: Bytes) => void): void {
    this.handler = guarded(this.end, handler);
    for (const request of this.waiting.splice(0)) this.handler(request);
  }
}
