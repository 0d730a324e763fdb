/** A TCP relay on 127.0.0.1 that delays both directions, as a network of that length would. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { splitAddress } from '../../etcd/node/bridge/listener/address.ts';

export interface SlowLink {
  readonly address: string;
  /** The longest chain of messages in which each was sent after the previous one arrived, halved. */
  roundTrips(): number;
  /** Delays all later data by this much more in each direction. */
  lengthen(byMs: number): void;
  stop(): void;
}

export async function startSlowLink(to: string, initialMs: number): Promise<SlowLink> {
  let oneWayMs = initialMs;
  const sockets = new Set<Socket>();
  /** For each side, the length of the longest chain that has reached it. */
  const hops = { near: 0, far: 0 };
  const pass = (from: Socket, into: Socket, sender: 'near' | 'far') => {
    const receiver = sender === 'near' ? 'far' : 'near';
    sockets.add(from);
    // Each timer runs the oldest step, so that a shorter delay cannot reorder the data.
    const steps: (() => void)[] = [];
    const later = (step: () => void) => {
      steps.push(step);
      setTimeout(() => steps.shift()?.(), oneWayMs);
    };
    from.on('data', (data: Buffer) => {
      const length = hops[sender] + 1;
      later(() => {
        hops[receiver] = Math.max(hops[receiver], length);
        into.write(data);
      });
    });
    from.on('close', () => later(() => into.destroy()));
    from.on('error', () => {});
  };
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ ...splitAddress(to), noDelay: true });
    pass(near, far, 'near');
    pass(far, near, 'far');
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    roundTrips: () => hops.near / 2,
    lengthen: (byMs) => {
      oneWayMs += byMs;
    },
    stop: () => {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}
