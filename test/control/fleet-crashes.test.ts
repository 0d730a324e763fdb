// @module-tag long
/**
 * Crashes a move, its cancellation and an automatic replacement at their writes and calls. Each run crashes
 * whoever makes one of them: the router, the registry's member that runs the job, or a member of the
 * tenant. By default, a sample of the crash points runs. EVERY_CRASH=true runs them all.
 */
import { afterEach, expect, test, vi } from 'vitest';
import { Acme, europe, minuteMs, pacific } from '../sim/fleet-members.ts';
import { Random } from '../support/random.ts';
import { restoreClock } from '../support/real-clock.ts';
import { scaled } from '../support/settings.ts';

afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
});

interface Scenario {
  /** Runs without crashes. */
  prepare?(acme: Acme): Promise<void>;
  run(acme: Acme): Promise<void>;
  readonly voters: number[];
  readonly regions: string[];
  readonly leader?: number;
}

/** An operator repeats a request that got no clear response. */
async function request(acme: Acme, regions: string[]): Promise<void> {
  const isAccepted = async () => [200, 202].includes((await acme.patch({ regions }))?.status ?? 0);
  if (!(await isAccepted())) expect(await isAccepted()).toBe(true);
}

const scenarios: Record<string, Scenario> = {
  'a move': {
    async run(acme) {
      await request(acme, pacific);
      await acme.write();
    },
    voters: [701, 801, 861],
    regions: pacific,
    leader: 801,
  },
  'a cancellation': {
    async prepare(acme) {
      // One learner never catches up, so the move cannot finish first.
      acme.group.drop = ({ to, path }) => to === 861 && path === 'peer';
      await request(acme, pacific);
      await acme.pass(3_000);
      expect((await acme.record()).move?.phase).toBe('copying');
    },
    async run(acme) {
      await request(acme, europe);
      acme.group.drop = () => false;
      await acme.write();
    },
    voters: [1, 2, 3],
    regions: europe,
    leader: 1,
  },
  'a replacement': {
    async run(acme) {
      acme.down.add(3);
      await acme.write();
      await acme.write();
      await acme.pass(15_000);
      // A leader that crashed before it noticed the loss stays idle, and notices at the next write.
      const isNoticed = acme.group.hasAlarmToday(1) || acme.group.hasAlarmToday(2);
      if (!isNoticed) await acme.write();
    },
    voters: [1, 2, 721],
    regions: europe,
  },
};

/** Returns how many crash points the run had. */
async function runWithCrashAt(scenario: Scenario, point: number): Promise<number> {
  const acme = await Acme.create({ regions: europe }, { REPLACE_AFTER: '20s' });
  await scenario.prepare?.(acme);
  let points = 0;
  acme.fleet.onCrashPoint = (crash) => {
    points += 1;
    if (points === point) crash();
  };
  await scenario.run(acme);
  await acme.pass(20 * minuteMs);
  acme.fleet.onCrashPoint = null;
  await acme.expectSettled(scenario.voters, scenario.regions, scenario.leader);
  expect(acme.group.aborts).toEqual([]);
  return points;
}

const isFullSweep = process.env.EVERY_CRASH === 'true';

test.for(Object.entries(scenarios))(
  '%s reaches its desired state and leaves nothing behind, wherever it crashes',
  { tags: 'scaled', timeout: isFullSweep ? 3_600_000 : 300_000 },
  async ([name, scenario]) => {
    const points = await runWithCrashAt(scenario, 0);
    expect(points).toBeGreaterThan(100);
    const random = new Random(points);
    const sample = Array.from({ length: scaled(30) }, () => random.integer(1, points));
    const all = Array.from({ length: points }, (_, at) => at + 1);
    const failures: string[] = [];
    for (const point of isFullSweep ? all : sample) {
      vi.clearAllMocks();
      await runWithCrashAt(scenario, point).catch((error) => failures.push(`${point}: ${error}`));
      if (isFullSweep && (point % 50 === 0 || point === points))
        console.log(`${name}: ${point} of ${points} crash points`, failures);
    }
    expect(failures).toEqual([]);
  },
);
