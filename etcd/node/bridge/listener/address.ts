/** Addresses to listen on, `host:port`, with IPv6 hosts in brackets. */
import { hostOf } from '../../../../cli/system/host.ts';

/** The message is shown to the operator who started the bridge. */
export class CannotListen extends Error {
  override readonly name = 'CannotListen';

  constructor(address: string, reason: string) {
    super(`cannot listen on ${address}: ${reason}`);
  }
}

export function splitAddress(address: string): { host: string; port: number } {
  const at = address.lastIndexOf(':');
  return {
    host: hostOf({ hostname: address.slice(0, at) }),
    port: Number(address.slice(at + 1)),
  };
}
