/** The benchmark's measurements of an application. Each one deploys it afresh. */
import { median } from '../support/statistics.ts';
import { type Application, type Site, withSite } from './applications.ts';
import { type Bill, billOf, type Load } from './bill.ts';
import type { Origin } from './cloud.ts';
import { expectSuccess, failuresIn, type Outcome, Visitors } from './visitors.ts';

export interface Setup {
  readonly application: Application;
  readonly isolates: number;
}

function withVisitors<Result>(
  { application, isolates }: Setup,
  work: (visitors: Visitors, site: Site) => Promise<Result>,
): Promise<Result> {
  return withSite(application, async (site) => {
    const visitors = new Visitors(site, isolates);
    await visitors.warmUp();
    return work(visitors, site);
  });
}

export interface SteadyLoad {
  /** The median, from the Worker's receiving a request until its response. */
  latencyMs(origin: Origin): number;
  readonly bill: Bill;
}

export function measureSteadyLoad(setup: Setup, load: Load): Promise<SteadyLoad> {
  return withVisitors(setup, async (visitors, site) => {
    let outcomes: Outcome[] = [];
    const bill = await billOf(site, load, async () => {
      outcomes = await visitors.arrive(load.perSecond, load.count);
    });
    expectSuccess(outcomes);
    const latencyMs = (origin: Origin) =>
      median(outcomes.filter((one) => one.origin === origin).map(({ ms }) => ms));
    return { latencyMs, bill };
  });
}

const floodPerSecond = 2_000;
const othersPerSecond = 100;

export interface Flood {
  /** The flooding visitor's requests that the limit has let through. */
  readonly admitted: number;
  /** The requests of all other visitors. */
  readonly others: number;
  readonly othersFailed: number;
  readonly objectRequests: number;
}

export function measureFlood(setup: Setup, seconds: number): Promise<Flood> {
  return withVisitors(setup, async (visitors, { world, usage }) => {
    const before = usage.objectRequests;
    const [flood, others] = await world.settle(
      Promise.all([
        visitors.flood(floodPerSecond, floodPerSecond * seconds),
        visitors.arrive(othersPerSecond, othersPerSecond * seconds),
      ]),
    );
    const admitted = flood.length - failuresIn(flood).length;
    const objectRequests = usage.objectRequests - before;
    return {
      admitted,
      others: others.length,
      othersFailed: failuresIn(others).length,
      objectRequests,
    };
  });
}

const stepFactor = 1.1;
/** A queue grows this long within a second if its object gets 5% more than it can serve. */
const waitMsMax = 50;

/**
 * Raises the rate every second. Returns the last rate at which no request failed, and none waited long in an
 * object's queue. Throws if that is already untrue of `firstRate`.
 */
export function measureHighestRate(setup: Setup, firstRate: number): Promise<number> {
  return withVisitors(setup, async (visitors, { world, objects }) => {
    // Without sessions to read, every request would start one.
    expectSuccess(await world.settle(visitors.arrive(firstRate / 2, Math.ceil(firstRate / 10))));
    const isSaturated = () => [...objects.values()].some((one) => one.longestWaitMs > waitMsMax);
    const steps: { rate: number; outcomes: Promise<Outcome[]> }[] = [];
    for (let rate = firstRate; ; rate = Math.round(rate * stepFactor)) {
      const outcomes = visitors.arrive(rate, rate);
      for (let ms = 0; ms < 1_000 && !isSaturated(); ms += 50) await world.pass(50);
      if (isSaturated()) break;
      steps.push({ rate, outcomes });
    }
    let highest = 0;
    for (const { rate, outcomes } of steps) {
      if (failuresIn(await world.settle(outcomes)).length > 0) break;
      highest = rate;
    }
    if (highest === 0) throw new Error(`${firstRate} requests a second are already too many`);
    return highest;
  });
}
