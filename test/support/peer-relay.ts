/** A TCP relay in front of a node's peer port, which counts and disturbs the members' WebSockets. */
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';

export class PeerRelay {
  /** The delay in each direction. */
  delayMs = 0;
  refusesUpgrades = false;
  refusals = 0;
  /** The upgraded connections that their senders have not closed. */
  readonly sockets = new Set<Socket>();
  /** Nothing passes on these connections, not even their end. */
  readonly frozen = new Set<Socket>();
  private readonly all = new Set<Socket>();
  private readonly server = createServer({ noDelay: true });

  async listen(port: number, targetPort: number): Promise<void> {
    this.server.on('connection', (near) => {
      const far = connect({ host: '127.0.0.1', port: targetPort, noDelay: true });
      near.on('close', () => this.sockets.delete(near));
      this.forward(near, far, near);
      this.forward(far, near, near);
    });
    await once(this.server.listen(port, '127.0.0.1'), 'listening');
  }

  stop(): void {
    this.server.close();
    for (const socket of this.all) socket.destroy();
  }

  private forward(from: Socket, to: Socket, near: Socket): void {
    let queue = Promise.resolve();
    const pass = (action: () => void) => {
      if (this.frozen.has(near)) return;
      const due = this.delayMs > 0 && new Promise((resolve) => setTimeout(resolve, this.delayMs));
      queue = queue.then(() => due).then(action);
    };
    this.all.add(from);
    from.on('data', (data: Buffer) => {
      if (data.includes('101 Switching Protocols') && !near.destroyed) this.sockets.add(near);
      if (this.refusesUpgrades && data.includes('/peer-socket')) {
        this.refusals += 1;
        from.write('HTTP/1.1 400 Bad Request\r\nContent-Length: 2\r\n\r\nno');
      } else pass(() => to.write(data));
    });
    from.on('close', () => pass(() => to.end()));
    from.on('error', () => {});
  }
}
