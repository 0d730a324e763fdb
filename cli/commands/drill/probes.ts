/** Measures the distances between a scratch tenant's members, the rates of their clocks, and its throughput. */
import { setTimeout as sleep } from 'node:timers/promises';
import { hostRegion } from '../../../src/common/placement/location-hints.ts';
import type { Status } from '../deep/members.ts';
import { regions, roundTripMs } from './assumed.ts';
import { nullIfFailed, type ScratchTenant } from './scratch.ts';

export interface RoundTrip {
  readonly between: string;
  readonly ms: number;
  readonly too_close: boolean;
  readonly assumed_ms: number | null;
}

/** The members of a local server have regions, but run on one machine. */
export async function measureRoundTrips(
  tenant: ScratchTenant,
  { members }: Status,
  isLocal = false,
) {
  const trips: RoundTrip[] = [];
  const hasRegions = tenant.settings.platform === 'cloudflare' && !isLocal;
  for (const [at, a] of members.entries())
    for (const b of members.slice(at + 1)) {
      const ping = { action: 'ping', member: a.place, peer: b.place } as const;
      const ms = Number((await tenant.act(ping)).round_trip_ms);
      const names = [a, b].map(({ place, region }) => (region ? `${place} (${region})` : place));
      const too_close = hasRegions && ms < roundTripMsMin(a.region, b.region);
      const assumed_ms = assumedRoundTripMs(a.region, b.region);
      trips.push({ between: `members ${names.join(' and ')}`, ms, too_close, assumed_ms });
    }
  return trips;
}

/** Returns null unless both regions are Cloudflare's. */
function assumedRoundTripMs(a?: string | null, b?: string | null): number | null {
  const [from, to] = [a, b].map((name) =>
    regions.find((region) => name && hostRegion(name).startsWith(region)),
  );
  return from && to ? roundTripMs(from, to) : null;
}

/** Regions that may border each other. Objects for `sam`, `afr` and `me` run in a nearby region. */
const neighbors = [/^(wnam|enam|sam)$/, /^(weur|eeur|afr|me)$/, /^(apac.*|me)$/];

/** A round trip through fiber takes 1 ms for each 100 km, so these limits stand for 300 and 2,000 km. */
function roundTripMsMin(a?: string | null, b?: string | null): number {
  if (!a || !b || a === b) return 0;
  return neighbors.some((pattern) => pattern.test(a) && pattern.test(b)) ? 3 : 20;
}

/** A member's clock showed `clockMs` at some point between the other two times, which are this process's. */
export interface ClockSample {
  readonly sentMs: number;
  readonly receivedMs: number;
  readonly clockMs: number;
}

/** Local reads tolerate this much drift while a leader waits for a lease (docs/decisions/read-leases.md). */
export const driftMsMax = 500;
const leaseWaitMs = 3_500;
const sampleEveryMs = 500;

/** The requests also keep a member that is cut off from hibernating, which would end its cut-off. */
export async function sampleClock(tenant: ScratchTenant, member: number, signal: AbortSignal) {
  const samples: ClockSample[] = [];
  for (; !signal.aborted; await sleep(sampleEveryMs)) {
    const sentMs = performance.now();
    const clockMs = (await tenant.act({ action: 'clock', member }).catch(() => null))?.clock_ms;
    if (clockMs !== undefined) samples.push({ sentMs, receivedMs: performance.now(), clockMs });
  }
  return samples;
}

/**
 * Returns the most that a clock has certainly lost or gained within one wait for a lease. Returns null if the
 * samples are too few or too slow to show a harmful drift.
 */
export function driftOf(samples: readonly ClockSample[]): number | null {
  let driftMs = 0;
  let isPrecise = false;
  for (const [at, first] of samples.entries())
    for (const second of samples.slice(at + 1)) {
      const shortestMs = second.sentMs - first.receivedMs;
      const longestMs = second.receivedMs - first.sentMs;
      if (shortestMs > leaseWaitMs) break;
      const countedMs = second.clockMs - first.clockMs;
      driftMs = Math.max(driftMs, shortestMs - countedMs, countedMs - longestMs);
      isPrecise ||= longestMs - shortestMs <= 2 * driftMsMax;
    }
  return isPrecise || driftMs > driftMsMax ? Math.round(driftMs) : null;
}

/** The 2,000 puts fit into the free plan. The round trip to the service also limits the result. */
export async function measurePutRate({ connection }: ScratchTenant, forMs: number) {
  const sinceMs = performance.now();
  let [sent, written] = [0, 0];
  const client = async (_: unknown, name: number) => {
    while (sent++ < 2_000 && performance.now() <= sinceMs + forMs)
      if (await connection.db.put(`burst/${name}`, '').catch(nullIfFailed)) written += 1;
  };
  await Promise.all(Array.from({ length: 64 }, client));
  return Math.round((1_000 * written) / (performance.now() - sinceMs));
}

/** Keeps only the plain words and small numbers of a message, so that it has no address, ID or token. */
export const redact = (message: string, token = '*') =>
  message
    .replaceAll(token, '*')
    .replace(/\S+/g, (word) => (/^([a-z-]{1,20}|\d{1,5})[.,:;]?$/i.test(word) ? word : '*'));
