/**
 * The frames between the shared port's relay and its own router (etcd/node/bridge/README.md). A frame is a list of
 * messages: the list's length, the list as JSON, and then the binary bodies.
 */

/** On the private socket of `quorate serve`. */
export const framesPath = '/frames';

/** POST with a BacklogReport as JSON, on the same socket. */
export const backlogPath = '/backlog';

/** `waitedMs` is the time that the request has spent in the relay's queue, which counts against its timeout. */
export type RequestHead = [
  method: string,
  target: string,
  headers: Record<string, string>,
  waitedMs?: number,
];
/** The headers are lines of HTTP. `length` is given if the body follows in pieces. */
export type ResponseHead = [status: number, headers: string, length?: number];

export interface BacklogReport {
  waiting: number;
  /** The refusals since the last report. Each head stands for the requests of one caller. */
  readonly refusals: [head: RequestHead, count: number][];
}

type Message<Head> = [id: number, head: Head, body: string | Uint8Array];
/** `pull` requests the next piece of a large response. */
export type ToRouter = Message<RequestHead | 'cancel' | 'pull'>;
export type ToRelay = Message<ResponseHead | 'piece' | 'end' | 'broken'>;

const lengthBytes = 4;
const [encoder, decoder] = [new TextEncoder(), new TextDecoder()];

export function encodeFrame(messages: readonly Message<unknown>[]): Uint8Array {
  let bytes = 0;
  const listed = messages.map(([id, head, body]) => {
    if (typeof body === 'string') return [id, head, body];
    bytes += body.length;
    return [id, head, body.length];
  });
  const list = encoder.encode(JSON.stringify(listed));
  let at = lengthBytes + list.length;
  const frame = new Uint8Array(at + bytes);
  new DataView(frame.buffer).setUint32(0, list.length);
  frame.set(list, lengthBytes);
  for (const [, , body] of messages) {
    if (typeof body === 'string') continue;
    frame.set(body, at);
    at += body.length;
  }
  return frame;
}

export function decodeFrame<One extends ToRouter | ToRelay>(frame: Uint8Array): One[] {
  let at = lengthBytes + new DataView(frame.buffer, frame.byteOffset).getUint32(0);
  const messages = JSON.parse(decoder.decode(frame.subarray(lengthBytes, at))) as unknown[][];
  for (const message of messages) {
    const length = message[2];
    if (typeof length !== 'number') continue;
    message[2] = frame.subarray(at, at + length);
    at += length;
  }
  return messages as One[];
}
