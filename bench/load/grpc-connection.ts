/**
 * Unary gRPC calls over one HTTP/2 connection (RFC 9113). Frames are written and parsed by hand,
 * because node:http2 and gRPC libraries use more CPU time than the etcd server and would dominate
 * the measurement. Supports only plain TCP, and sends messages that are already framed.
 */
import { connect, type Socket } from 'node:net';
import { frameHeadBytes } from '../../src/common/protocol/encoding/frames.ts';
import { encodeCallHeaders, grpcStatusOf } from './hpack.ts';

export interface GrpcResponse {
  /**
   * The gRPC status, where 0 is success. Null if the call ended without one, after a reset or a
   * lost connection.
   */
  readonly status: number | null;
  /** The response's gRPC frame, in the chunks in which it arrived. */
  readonly chunks: readonly Buffer[];
}

interface Call {
  readonly chunks: Buffer[];
  status: number | null;
  readonly done: (response: GrpcResponse) => void;
}

/** The HTTP/2 frame types and flags that this client handles. */
const [data, headers, reset, settings, ping, goAway, windowUpdate] = [0, 1, 3, 4, 6, 7, 8];
const [endStream, acknowledge, endHeaders, padded, priority] = [0x1, 0x1, 0x4, 0x8, 0x20];
const [headerTableSize, enablePush, initialWindowSize] = [1, 2, 4];

const headBytes = 9;
const windowBytes = 65_535;
const windowBytesMax = 2 ** 31 - 1;
const frameBytesMax = 16_384;
const connectTimeoutMs = 10_000;

export class GrpcConnection {
  private readonly socket: Socket;
  private readonly authority: string;
  private readonly calls = new Map<number, Call>();
  private readonly headerBlocks = new Map<string, Buffer>();
  private nextStream = 1;
  /** The connection's flow-control window. Requests that don't fit are queued in `waiting`. */
  private sendWindowBytes = windowBytes;
  private readonly waiting: { readonly bytes: Buffer; readonly costs: number }[] = [];
  /** The bytes received since the last WINDOW_UPDATE was sent. */
  private receivedBytes = 0;
  private unparsed: Buffer = Buffer.alloc(0);

  private constructor(socket: Socket, authority: string) {
    this.socket = socket;
    this.authority = authority;
    socket.setNoDelay(true);
    socket.on('data', (chunk: Buffer) => this.read(chunk));
    // The 'close' event follows, and its handler fails the calls.
    socket.on('error', () => {});
    socket.on('close', () => this.failAllCalls());
    socket.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
    // The peer's dynamic table is disabled, so each header block can be decoded on its own.
    const wanted = [headerTableSize, 0, enablePush, 0, initialWindowSize, windowBytesMax];
    const body = Buffer.alloc(18);
    for (let n = 0; n < 3; n += 1) {
      body.writeUInt16BE(wanted[2 * n] as number, 6 * n);
      body.writeUInt32BE(wanted[2 * n + 1] as number, 6 * n + 2);
    }
    socket.write(frameOf(settings, 0, 0, body));
    this.sendWindowUpdate(windowBytesMax - windowBytes);
  }

  /** `url` has the form http://host:port. Throws if the connection fails. */
  static async open(url: string): Promise<GrpcConnection> {
    const { hostname, port, host } = new URL(url);
    const socket = connect(Number(port), hostname);
    await new Promise<void>((resolve, reject) => {
      socket.setTimeout(connectTimeoutMs, () => reject(new Error(`${url}: no connection`)));
      socket.once('connect', resolve);
      socket.once('error', reject);
    });
    socket.setTimeout(0);
    return new GrpcConnection(socket, host);
  }

  get isOpen(): boolean {
    return !this.socket.destroyed;
  }

  /**
   * Calls `done` exactly once, when the response is complete or the call has failed. Requires
   * `isOpen`.
   */
  call(path: string, framed: Uint8Array, done: (response: GrpcResponse) => void): void {
    if (framed.length > frameBytesMax) throw new Error(`message of ${framed.length} bytes`);
    const stream = this.nextStream;
    this.nextStream += 2;
    this.calls.set(stream, { chunks: [], status: null, done });
    const block = this.headerBlockFor(path);
    const bytes = Buffer.allocUnsafe(2 * headBytes + block.length + framed.length);
    writeHead(bytes, 0, block.length, headers, endHeaders, stream);
    bytes.set(block, headBytes);
    writeHead(bytes, headBytes + block.length, framed.length, data, endStream, stream);
    bytes.set(framed, 2 * headBytes + block.length);
    this.waiting.push({ bytes, costs: framed.length });
    this.send();
  }

  close(): void {
    this.socket.destroy();
  }

  private headerBlockFor(path: string): Buffer {
    const known = this.headerBlocks.get(path);
    if (known) return known;
    const block = encodeCallHeaders(path, this.authority);
    this.headerBlocks.set(path, block);
    return block;
  }

  private send(): void {
    for (;;) {
      const [first] = this.waiting;
      if (first === undefined || first.costs > this.sendWindowBytes) return;
      this.waiting.shift();
      this.sendWindowBytes -= first.costs;
      this.socket.write(first.bytes);
    }
  }

  private read(chunk: Buffer): void {
    let bytes = this.unparsed.length === 0 ? chunk : Buffer.concat([this.unparsed, chunk]);
    while (bytes.length >= headBytes) {
      const length = bytes.readUIntBE(0, 3);
      if (bytes.length < headBytes + length) break;
      const stream = bytes.readUInt32BE(5) & windowBytesMax;
      const body = bytes.subarray(headBytes, headBytes + length);
      this.readFrame(bytes[3] as number, bytes[4] as number, stream, body);
      bytes = bytes.subarray(headBytes + length);
    }
    this.unparsed = bytes;
  }

  private readFrame(type: number, flags: number, stream: number, body: Buffer): void {
    switch (type) {
      case data:
        this.replenishWindow(body.length);
        this.calls.get(stream)?.chunks.push(body);
        if ((flags & endStream) !== 0) this.completeCall(stream);
        return;
      case headers:
        this.readHeaders(flags, stream, body);
        return;
      case reset:
        this.completeCall(stream);
        return;
      case settings:
        if ((flags & acknowledge) === 0) this.socket.write(frameOf(settings, acknowledge, 0));
        return;
      case ping:
        if ((flags & acknowledge) === 0) this.socket.write(frameOf(ping, acknowledge, 0, body));
        return;
      case goAway:
        this.close();
        return;
      case windowUpdate:
        // Stream windows are ignored, because they are larger than any message.
        if (stream === 0) this.sendWindowBytes += body.readUInt32BE(0);
        this.send();
        return;
    }
  }

  /** Reads response headers or trailers. An error may arrive without a message. */
  private readHeaders(flags: number, stream: number, body: Buffer): void {
    const call = this.calls.get(stream);
    if (call === undefined) return;
    // Servers don't pad or split such short headers. If one does, the call counts as failed.
    const isPlain = (flags & endHeaders) !== 0 && (flags & (padded | priority)) === 0;
    if (isPlain) call.status = grpcStatusOf(body) ?? call.status;
    if ((flags & endStream) !== 0) this.completeCall(stream);
  }

  private completeCall(stream: number): void {
    const call = this.calls.get(stream);
    if (call === undefined) return;
    this.calls.delete(stream);
    call.done({ status: call.status, chunks: call.chunks });
  }

  private failAllCalls(): void {
    for (const { done } of [...this.calls.values()]) done({ status: null, chunks: [] });
    this.calls.clear();
  }

  private replenishWindow(bytes: number): void {
    this.receivedBytes += bytes;
    if (this.receivedBytes < windowBytesMax / 2) return;
    this.sendWindowUpdate(this.receivedBytes);
    this.receivedBytes = 0;
  }

  private sendWindowUpdate(bytes: number): void {
    const body = Buffer.alloc(4);
    body.writeUInt32BE(bytes);
    this.socket.write(frameOf(windowUpdate, 0, 0, body));
  }
}

/** Returns true if the status is 0 and the message is complete. */
export function isSuccess({ status, chunks }: GrpcResponse): boolean {
  if (status !== 0) return false;
  const [first] = chunks;
  if (first === undefined || first.length < frameHeadBytes) return false;
  const received = chunks.reduce((sum, chunk) => sum + chunk.length, 0);
  return received === frameHeadBytes + first.readUInt32BE(1);
}

function frameOf(type: number, flags: number, stream: number, body = Buffer.alloc(0)): Buffer {
  const bytes = Buffer.alloc(headBytes + body.length);
  writeHead(bytes, 0, body.length, type, flags, stream);
  bytes.set(body, headBytes);
  return bytes;
}

function writeHead(
  bytes: Buffer,
  offset: number,
  length: number,
  type: number,
  flags: number,
  stream: number,
): void {
  bytes.writeUIntBE(length, offset, 3);
  bytes[offset + 3] = type;
  bytes[offset + 4] = flags;
  bytes.writeUInt32BE(stream, offset + 5);
}
