/** The parts of a drill that depend on time, with given times. */
import { expect, test, vi } from 'vitest';
import { memberPaths } from '../../src/api/member.ts';
import type { Status } from '../../src/cli/client/deep/members.ts';
import { driftOf, measureRoundTrips } from '../../src/cli/client/drill/probes.ts';
import { ScratchTenant } from '../../src/cli/client/drill/scratch.ts';
import { Drill } from '../../src/node-do/peers/drill.ts';

test.each([
  ['is exact, with any offset', (ms: number) => ms + 1e9, 100, 0],
  ['stops for a second', (ms: number) => Math.max(Math.min(ms, 2_000), ms - 1_000), 100, 900],
  ['jumps ahead', (ms: number) => (ms > 2_000 ? ms + 800 : ms), 100, 700],
  ['drifts harmlessly for a long time', (ms: number) => ms * 0.98, 0, 60],
  ['is read too slowly to tell', (ms: number) => ms, 900, null],
])('a clock that %s', (_, clock, tripMs, drift) => {
  const times = Array.from({ length: 60 }, (_, at) => at * 1_000);
  const samples = times.map((ms) => ({ sentMs: ms, receivedMs: ms + tripMs, clockMs: clock(ms) }));
  expect(driftOf(samples)).toBe(drift);
});

test.each([
  ['cloudflare', 'weur', 'weur', 0, false],
  ['cloudflare', 'weur', 'eeur', 1, true],
  ['cloudflare', 'weur', 'eeur', 8, false],
  ['cloudflare', 'weur', 'enam', 8, true],
  ['cloudflare', 'weur', 'enam', 80, false],
  ['cluster', 'a', 'b', 0, false],
])('on %s, %s and %s at %i ms are too close: %s', async (platform, a, b, ms, too_close) => {
  const tenant = { settings: { platform }, act: async () => ({ round_trip_ms: ms }) };
  const members = [a, b].map((region, at) => ({ place: at + 1, region }));
  const trips = measureRoundTrips(
    tenant as unknown as ScratchTenant,
    { members } as unknown as Status,
  );
  expect(await trips).toMatchObject([{ ms, too_close }]);
});

test.each([
  ['cloudflare', ['enam', 'sam', 'weur'], ['region enam: 1,2']],
  ['cloudflare', ['apac-se', 'apac', 'oc'], ['region apac-se: 1,2']],
  ['cloudflare', ['apac-se', 'apac-ne', 'oc'], []],
  ['cloudflare', [null, null, 'oc'], ['an unknown region: 1,2']],
  ['cluster', ['enam', 'sam', 'sam2'], []],
])('on %s, members in %j depend on %j', (platform, regions, critical) => {
  const voter = { voters: [1, 2, 3], health: 'ok' };
  const members = regions.map((region, at) => ({ ...voter, place: at + 1, region }));
  const status = { leader: 1, members } as unknown as Status;
  const locations = ScratchTenant.prototype.locationsOf.call({ settings: { platform } }, status);
  expect(
    locations.flatMap(({ name, members, isCritical }) => (isCritical ? `${name}: ${members}` : [])),
  ).toEqual(critical);
});

test('a cut-off ends by itself', async () => {
  let now = 1_000;
  const drill = new Drill({ now: () => now, isTimerDue: () => false, abort: vi.fn() }, vi.fn());
  const body = JSON.stringify({ action: 'cut-off', member: 1, for_ms: 500 });
  await drill.intercept(new Request(memberPaths.drill, { method: 'POST', body }));
  now += 499;
  expect((await drill.intercept(new Request(memberPaths.peer)))?.status).toBe(503);
  now += 1;
  expect(drill.intercept(new Request(memberPaths.peer))).toBeNull();
});
