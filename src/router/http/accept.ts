/** The forms of an answer that a client prefers, by the weights in its Accept headers. */
import { parseAccept } from 'hono/utils/accept';

/**
 * True if Accept names the media type `named` and ranks `usual` no higher. A wildcard names
 * nothing, so a client that takes anything gets the usual form.
 */
export function prefers({ headers }: Request, named: string, usual: string): boolean {
  const accept = headers.get('accept')?.toLowerCase();
  if (!accept?.includes(named)) return false;
  const ranges = parseAccept(accept);
  const weightOf = (range: string) => ranges.find(({ type }) => type === range)?.q;
  const weight = weightOf(named) ?? 0;
  const defaultWeight = weightOf(usual) ?? weightOf(`${usual.split('/')[0]}/*`) ?? weightOf('*/*');
  return weight > 0 && weight >= (defaultWeight ?? 0);
}

/** Cloudflare and `wrangler dev` put "br, gzip" into every request, and the client's words into `cf`. */
export function takesGzip({ cf, headers }: Request): boolean {
  const sent = cf?.clientAcceptEncoding;
  const codings = typeof sent === 'string' ? sent : (headers.get('accept-encoding') ?? '');
  return parseAccept(codings.toLowerCase()).some(({ type, q }) => type === 'gzip' && q > 0);
}
