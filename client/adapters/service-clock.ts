/**
 * The service's time, for limits that store it. A caller that stored its own wrong time would close a
 * bucket for all callers, so a process compares its clock with the leader's before it first uses it.
 */
import type { CallOptions, Client } from '../index.ts';

/** A smaller error of a clock is not corrected. */
export const clockErrorMs = 1_000;
/** After this long, the clocks are compared again in the background. */
const refreshMs = 300_000;
const probeTtlMs = 1_000;

interface Comparison {
  /** The offset to add to the wall clock. */
  readonly correctionMs: number;
  /** How far the wall clock was ahead of the monotonic clock. This changes when the wall clock is set. */
  readonly wallOffsetMs: number;
  refreshAtMs: number;
}

/** All clients share this, because many programs create one for each request. */
let latest: Comparison | undefined;

/** May write `key`, which expires after a second. */
export async function serviceTime(db: Client, key: string, options: CallOptions): Promise<number> {
  const { navigator } = globalThis as { navigator?: { userAgent?: string } };
  // Cloudflare keeps these clocks right, and isolates start too often for an extra write.
  if (navigator?.userAgent === 'Cloudflare-Workers') return Date.now();
  const nowMs = performance.now();
  if (!latest || Math.abs(Date.now() - nowMs - latest.wallOffsetMs) > clockErrorMs) {
    const { correctionMs } = await compare(db, key, options);
    return Date.now() + correctionMs;
  }
  if (nowMs >= latest.refreshAtMs) {
    latest.refreshAtMs = nowMs + refreshMs;
    compare(db, key, options).catch(() => {});
  }
  return Date.now() + latest.correctionMs;
}

/** Unlike a `Date` header, a deadline comes from a clock that a majority of the nodes agrees with. */
async function compare(db: Client, key: string, options: CallOptions): Promise<Comparison> {
  const sentMs = performance.now();
  const then = [
    { type: 'put', key, value: '', ttl: `${probeTtlMs}ms` },
    { type: 'get', key },
  ] as const;
  const read = (await db.txn({ then }, { ...options, once: false })).results[1];
  const nowMs = performance.now();
  const wallMs = Date.now();
  const expiresAt = read?.type === 'get' && read.item?.expiresAt;
  const aheadMs = expiresAt ? expiresAt.getTime() - probeTtlMs - wallMs : 0;
  // The leader read its clock at some point of the round trip. Assume the smallest error that fits.
  const errorMs = aheadMs > 0 ? aheadMs : Math.min(0, Math.ceil(aheadMs + nowMs - sentMs));
  latest = {
    correctionMs: Math.abs(errorMs) > clockErrorMs ? errorMs : 0,
    wallOffsetMs: wallMs - nowMs,
    refreshAtMs: nowMs + refreshMs,
  };
  return latest;
}
