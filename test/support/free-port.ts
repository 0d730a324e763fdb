/**
 * Reserves TCP ports for servers that start later, or that restart on the same port.
 *
 * A process reserves a port by binding the UDP port of the same number until it exits. The system then
 * refuses that number to every other test process, including those of another run.
 */
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { arePortsFree } from '../../self-hosted/node/serving/free-port.ts';

const host = '127.0.0.1';
/**
 * `fetch` and browsers block some lower ports, the last of which is 10080. Systems give higher ports to
 * clients, and a client could take such a port before its server listens.
 */
const [firstPort, endPort] = [10_081, 32_000];

export async function freePort(): Promise<number> {
  for (;;) {
    const port = randomInt(firstPort, endPort);
    if ((await reserve(port)) && (await arePortsFree([{ host, port }]))) return port;
  }
}

async function reserve(port: number): Promise<boolean> {
  const socket = createSocket('udp4').unref();
  try {
    await once(socket.bind(port, host), 'listening');
    return true;
  } catch (error) {
    socket.close();
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return false;
    throw error;
  }
}
