/** Measures the figures that the manual assumes, and says what each difference changes. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { DrillAction, DrillResult } from '../../../src/common/protocol/drill.ts';
import type { Status } from '../deep/members.ts';
import { assumed } from './assumed.ts';
import type { RoundTrip } from './probes.ts';
import { nullIfFailed, type ScratchTenant } from './scratch.ts';

/** A figure is null if it was not measured. */
export interface Measured {
  readonly commitMs: number | null;
  readonly wakeMs: number | null;
  readonly bucketMs: number | null;
  readonly parallelCalls: number | null;
}

export interface Assumption {
  readonly figure: string;
  readonly assumed: number | null;
  readonly measured: number | null;
  readonly consequence: string;
}

/** An idle object hibernates after ten seconds, and the last write may keep it busy for a moment. */
const hibernationMs = 15_000;

/** Leaves the tenant idle for a part of `forMs`. */
export async function measureAssumptions(
  tenant: ScratchTenant,
  { leader, members }: Status,
  forMs: number,
): Promise<Measured> {
  const act = async (action: DrillAction): Promise<DrillResult> =>
    (await tenant.act(action).catch(nullIfFailed)) ?? {};
  await sleep(Math.min(hibernationMs, forMs / 4));
  const wakes = [];
  for (const { place } of members) wakes.push(await act({ action: 'wake', member: place }));
  const peer = members.find(({ place }) => place !== leader)?.place ?? leader;
  const { calls } = await act({ action: 'fan-out', member: leader, peer });
  const bucket = tenant.settings.has_backups ? await act({ action: 'bucket' }) : {};
  return {
    commitMs: median(members.map(({ commitMs }) => commitMs)),
    wakeMs: median(wakes.map(({ wake_ms }) => wake_ms)),
    bucketMs: bucket.write_ms ?? null,
    parallelCalls: calls ?? null,
  };
}

function median(values: readonly (number | undefined)[]): number | null {
  const known = values.filter((value) => value !== undefined).sort((a, b) => a - b);
  return known[known.length >> 1] ?? null;
}

/** Only a measurement on Cloudflare has consequences for the published figures. */
export function compareAssumptions(
  measured: Measured,
  trips: readonly RoundTrip[],
  isCloudflare: boolean,
): Assumption[] {
  const row = (
    figure: string,
    expected: number | null,
    found: number | null,
    describe: (difference: number) => string,
  ): Assumption => {
    const consequence = () => {
      if (found === null) return 'Not measured.';
      if (!isCloudflare) return 'None: this server does not run on Cloudflare.';
      if (expected === null) return 'None: the manual has no figure for these regions.';
      return Math.abs(found - expected) <= expected / 5 ? 'None.' : describe(found - expected);
    };
    return { figure, assumed: expected, measured: found, consequence: consequence() };
  };
  const takes = (ms: number) => `takes ${Math.round(Math.abs(ms))} ms ${ms > 0 ? 'more' : 'less'}`;
  const isDistant = Number(measured.bucketMs) > 2 * assumed.nearBucketMs;
  const bucketMs = isDistant ? assumed.distantBucketMs : assumed.nearBucketMs;
  const bucket = `${isDistant ? 'distant' : 'near'} bucket`;
  return [
    row(
      'commit (ms)',
      assumed.commitMs,
      measured.commitMs,
      (ms) => `A write ${takes(2 * ms)} than published.`,
    ),
    row(
      'wake (ms)',
      assumed.wakeMs,
      measured.wakeMs,
      (ms) => `A request to a sleeping tenant ${takes(ms)} than published.`,
    ),
    ...trips.map(({ between, ms, assumed_ms }) =>
      row(
        `round trip between ${between} (ms)`,
        assumed_ms,
        ms,
        (difference) =>
          `A request that waits for these members ${takes(difference)} than published, or twice that after a sleep.`,
      ),
    ),
    row(
      `write to a ${bucket} (ms)`,
      bucketMs,
      measured.bucketMs,
      (ms) =>
        `Backups and recoveries are ${ms > 0 ? 'slower' : 'faster'} than published for a ${bucket}.`,
    ),
    row(
      'parallel calls from a member (of 10)',
      assumed.parallelCalls,
      measured.parallelCalls,
      () =>
        'A recovery takes the time that is published for calls that count among six connections.',
    ),
  ];
}
