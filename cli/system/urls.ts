/** Parses the URLs in flags. The scheme https enables TLS. */
import { hostOf } from './host.ts';

export interface Address {
  readonly host: string;
  readonly port: number;
  readonly isSecure?: boolean;
}

/** Throws unless `text` is a single URL without a path. */
export function originOf(flag: string, text: string, example: string): string {
  const url = URL.parse(text);
  const isKnown = url?.protocol === 'http:' || url?.protocol === 'https:';
  if (!url || !isKnown || url.href !== `${url.origin}/`)
    throw new Error(`Invalid ${flag} ${text}: expected a URL without a path, such as ${example}`);
  return url.origin;
}

export function addressIn(origin: string): Required<Address> {
  const { hostname, port, protocol } = new URL(origin);
  const isSecure = protocol === 'https:';
  const host = hostOf({ hostname });
  return { host, port: Number(port || (isSecure ? 443 : 80)), isSecure };
}

/** `host` may have the brackets of a URL. */
export const isLoopback = (host: string) => /^(localhost|\[?::1\]?|127(\.\d+){3})$/.test(host);
