/**
 * Sends POST requests as an ordinary HTTP/1.1 client does: each uses an idle connection or opens one, and closes it after a
 * timeout. Node's own client needs more CPU time for a flood than the server does, and would starve the server on a small machine.
 */
import { connect, type Socket } from 'node:net';

/** The HTTP status, or 0 after a timeout or a network error. */
type Settle = (status: number) => void;

interface Connection {
  readonly socket: Socket;
  settle: Settle | null;
  usedMs: number;
  status: number;
  /** The bytes that the response still lacks, or infinity if it is chunked. */
  missing: number;
}

/** workerd closes a connection that has been idle for five seconds. */
const idleMs = 4_000;
const lastChunk = '0\r\n\r\n';

export class ConnectionPool {
  inFlight = 0;
  private readonly url: URL;
  private readonly all = new Set<Connection>();
  private readonly idle: Connection[] = [];
  private readonly timer: NodeJS.Timeout;
  private opened = 0;

  constructor(url: string, timeoutMs: number) {
    this.url = new URL(url);
    this.timer = setInterval(() => {
      const nowMs = performance.now();
      for (const { socket, settle, usedMs } of this.all)
        if (nowMs - usedMs > (settle ? timeoutMs : idleMs)) socket.destroy();
    }, 50);
  }

  post(path: string, body: string): Promise<number> {
    let connection = this.idle.pop();
    while (connection?.socket.destroyed) connection = this.idle.pop();
    const used = connection ?? this.open();
    const length = `content-length: ${Buffer.byteLength(body)}`;
    used.socket.write(
      `POST ${path} HTTP/1.1\r\nhost: ${this.url.host}\r\n${length}\r\n\r\n${body}`,
    );
    this.inFlight += 1;
    return new Promise((settle) => Object.assign(used, { settle, usedMs: performance.now() }));
  }

  close(): void {
    clearInterval(this.timer);
    for (const { socket } of this.all) socket.destroy();
  }

  private open(): Connection {
    // Linux is slow to find a free port once one address has used thousands. Other systems may have only one loopback address.
    const localAddress = `127.0.0.${process.platform === 'linux' ? 1 + (this.opened++ % 64) : 1}`;
    const { hostname: host, port } = this.url;
    const socket = connect({ host, port: Number(port), localAddress, noDelay: true });
    const connection: Connection = { socket, settle: null, usedMs: 0, status: 0, missing: 0 };
    this.all.add(connection);
    socket.on('data', (data: Buffer) => this.receive(connection, data));
    socket.on('error', () => {});
    socket.on('close', () => {
      this.all.delete(connection);
      this.finish(connection, 0);
    });
    return connection;
  }

  /** Assumes that the headers arrive in one piece, and the last chunk too. */
  private receive(connection: Connection, data: Buffer): void {
    if (connection.status === 0) {
      const head = data.toString('latin1', 0, data.indexOf('\r\n\r\n') + 4);
      const length = /^content-length: (\d+)/im.exec(head)?.[1];
      connection.status = Number(head.slice(9, 12));
      connection.missing = head.length + Number(length ?? Number.POSITIVE_INFINITY);
    }
    connection.missing -= data.length;
    const tail = data.toString('latin1', data.length - lastChunk.length);
    if (connection.missing > 0 && tail !== lastChunk) return;
    this.finish(connection, connection.status);
    this.idle.push(connection);
  }

  private finish(connection: Connection, status: number): void {
    if (connection.settle === null) return;
    connection.settle(status);
    this.inFlight -= 1;
    Object.assign(connection, { settle: null, status: 0, usedMs: performance.now() });
  }
}
