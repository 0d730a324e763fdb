/** Returns the host as sockets expect it, without the brackets around an IPv6 address. */
export function hostOf({ hostname }: { readonly hostname: string }): string {
  return hostname.replace(/^\[|\]$/g, '');
}

/** Puts an IPv6 address in brackets, so that a port can follow it. */
export function bracketed(host: string): string {
  return host.includes(':') ? `[${host}]` : host;
}
