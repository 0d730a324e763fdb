/** Counts a member's calls to one peer, for its status and metrics. */
import { roundTripBoundsMs } from '../../common/protocol/member.ts';

/** This instance's traffic with one peer. */
export interface Traffic {
  bytesSent: number;
  bytesReceived: number;
  failures: number;
  readonly roundTrips: number[];
  roundTripMs: number;
}

export function newTraffic(): Traffic {
  const roundTrips = new Array<number>(roundTripBoundsMs.length + 1).fill(0);
  return { bytesSent: 0, bytesReceived: 0, failures: 0, roundTrips, roundTripMs: 0 };
}

export function countRoundTrip(traffic: Traffic, tookMs: number, bytes: number): void {
  const at = roundTripBoundsMs.findIndex((bound) => tookMs <= bound);
  const bucket = at < 0 ? roundTripBoundsMs.length : at;
  traffic.roundTrips[bucket] = (traffic.roundTrips[bucket] ?? 0) + 1;
  traffic.roundTripMs += tookMs;
  traffic.bytesReceived += bytes;
}

export function hasResponded({ traffic }: { readonly traffic: Traffic }): boolean {
  return traffic.roundTrips.some((count) => count > 0);
}
