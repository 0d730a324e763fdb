/** As in etcd, a listener on `0.0.0.0` accepts IPv6 clients too, if the host has IPv6. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';

function isAnyAddress(host: string): boolean {
  return host === '0.0.0.0' || host === '*';
}

/**
 * Returns the options for Node's `listen`. Without a host, Node listens on both protocols, or else
 * on IPv4 alone.
 */
export function listenOptions(host: string, port: number): { host?: string; port: number } {
  return isAnyAddress(host) ? { port } : { host, port };
}

/**
 * Returns the host for workerd, whose `*` means both protocols but fails on a machine without IPv6.
 */
export async function workerdHost(host: string): Promise<string> {
  if (!isAnyAddress(host)) return host;
  const probe = createServer().listen(listenOptions(host, 0));
  await once(probe, 'listening');
  const { family } = probe.address() as AddressInfo;
  await once(probe.close(), 'close');
  return family === 'IPv6' ? '*' : '0.0.0.0';
}
