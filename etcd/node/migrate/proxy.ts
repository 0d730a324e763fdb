/**
 * Decides whether etcd is reached through a web proxy. grpc-js finds the proxy itself, but it ignores NO_PROXY in
 * upper case and would send loopback addresses to the proxy. The exceptions here follow those of etcdctl.
 */
import { BlockList, isIP } from 'node:net';
import { hostOf } from '../../../cli/system/host.ts';

const loopback = ['localhost', '127.0.0.0/8', '::1'];

/** Returns null for a direct connection. */
export function proxyFor(url: URL, env: NodeJS.ProcessEnv = process.env): URL | null {
  const text = env.grpc_proxy || env.https_proxy || env.http_proxy || '';
  const proxy = URL.parse(text);
  if (proxy?.protocol !== 'http:') return null;
  const listed = [env.no_grpc_proxy, env.no_proxy, env.NO_PROXY].join().toLowerCase();
  const exceptions = [...loopback, ...listed.split(/[\s,]+/).filter(Boolean)];
  return exceptions.some((entry) => matches(entry, url)) ? null : proxy;
}

/** An entry is `*`, a CIDR block, or an address or a domain with an optional port. */
function matches(entry: string, url: URL): boolean {
  if (entry === '*') return true;
  const host = hostOf(url);
  const [, name = entry, port] =
    /^\[(.*)\](?::(\d+))?$/.exec(entry) ?? /^([^:]*):(\d+)$/.exec(entry) ?? [];
  if (port && port !== (url.port || (url.protocol === 'https:' ? '443' : '80'))) return false;
  if (!isIP(host)) return `.${host}`.endsWith(`.${name.replace(/^\*?\./, '')}`);
  const [family, width] = isIP(host) === 4 ? (['ipv4', 32] as const) : (['ipv6', 128] as const);
  const [, address = name, bits = width] = /^(.*)\/(\d+)$/.exec(name) ?? [];
  if (isIP(address) !== isIP(host) || Number(bits) > width) return false;
  const block = new BlockList();
  block.addSubnet(address, Number(bits), family);
  return block.check(host, family);
}
