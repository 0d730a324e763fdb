/**
 * `--beside DIR`: compares this checkout with others, and with etcd. All servers run all the time. Each
 * load runs against one directly after another, so a change in the machine's speed affects both sides
 * of a pair, and the median of the pairs is the result.
 */
import { join } from 'node:path';
import type { Contender, ContenderName } from '../contenders/contender.ts';
import { startContenders } from '../contenders/contenders.ts';
import { type Operation, operations } from '../load/workload.ts';
import { median, percentile } from '../support/statistics.ts';
import { measureOpenLoop, type OpenLoopLine } from './open-loop.ts';
import type { BesideOptions } from './options.ts';
import { etcdOf } from './ratios.ts';
import { measureOnce, type Round, type ThroughputTask } from './throughput.ts';

/** This checkout's figure divided by the other's. Half of the pairs lie between `low` and `high`. */
export interface Spread {
  readonly median: number;
  readonly low: number;
  readonly high: number;
}

export interface BesideLine {
  readonly bench: 'beside';
  readonly contender: ContenderName;
  /** A checkout, or another contender of this one. */
  readonly other: string;
  readonly op: Operation;
  readonly clients: number;
  readonly pairs: number;
  readonly errors: number;
  /** The median of each side's requests per second. */
  readonly opsPerSecond: Readonly<Record<keyof Pair, number>>;
  /** CPU time per request in microseconds. Null where /proc does not show it. */
  readonly cpuUs: { readonly own: number; readonly other: number } | null;
  /** Bytes per request that V8 promoted to its old generation. Null where that is not traced. */
  readonly promotedBytes: Readonly<Record<keyof Pair, number | null>>;
  readonly cpu: Spread | null;
  readonly throughput: Spread;
}

export interface Pair {
  readonly own: Round;
  readonly other: Round;
}

interface BesideTask extends Pick<ThroughputTask, 'workload' | 'generators' | 'log'> {
  readonly beside: BesideOptions;
  readonly directory: string;
}

/** These rounds are discarded, because V8 is still compiling. */
const warmUpRounds = 2;
const roundsMin = 3;
/** Long enough for several full garbage collections. */
const openLoopSeconds = 30;

interface Server extends Contender {
  /** Undefined for this checkout. */
  readonly checkout: string | undefined;
}

/** The rounds of one server under one load. */
interface Series {
  readonly server: Server;
  readonly rounds: Round[];
  promotedBytes: number;
}

export async function measureBeside(
  task: BesideTask,
): Promise<{ compared: BesideLine[]; paced: OpenLoopLine[] }> {
  const { beside, workload, log } = task;
  const { servers, stop } = await startServers(task);
  const cases = operations.flatMap((operation) =>
    beside.clients.map((clients) => {
      const all = servers.map((server): Series => ({ server, rounds: [], promotedBytes: 0 }));
      return { operation, clients, all };
    }),
  );
  const endMs = performance.now() + beside.seconds * 1000;
  for (let round = -warmUpRounds; round < roundsMin || performance.now() < endMs; round += 1) {
    log(round < 0 ? 'warming up' : `round ${round + 1}`);
    for (const { operation, clients, all } of cases) {
      for (const series of round % 2 ? all : all.toReversed()) {
        const promoted = () => series.server.promotedBytes?.() ?? 0;
        const before = promoted();
        const result = await measureOnce(task, series.server, { operation, clients, seconds: 1 });
        if (round < 0) continue;
        series.rounds.push(result);
        series.promotedBytes += promoted() - before;
      }
    }
  }
  const contenders = servers.filter(({ headers }) => !headers);
  const pace = { workload, perSecond: beside.rate, seconds: openLoopSeconds };
  const paced = beside.rate > 0 ? await measureOpenLoop({ contenders, ...pace, log }) : [];
  await stop();
  const compared = cases.flatMap(({ operation, clients, all }) =>
    all.flatMap((own) =>
      all
        .filter((other) => isBaseline(other.server, own.server))
        .map((other) => lineOf(operation, clients, own, other)),
    ),
  );
  return { compared, paced };
}

async function startServers({ beside: { only, checkouts }, directory, log }: BesideTask) {
  const traced = { NODE_OPTIONS: `--import=${import.meta.resolve('../contenders/trace-gc.ts')}` };
  const started = await Promise.all(
    [undefined, ...checkouts].map(async (checkout, index) => {
      const names = only.filter((name) => !checkout || !name.startsWith('etcd'));
      const path = join(directory, `checkout-${index}`);
      return { checkout, ...(await startContenders(names, path, log, checkout, traced)) };
    }),
  );
  const servers = started
    .flatMap(({ checkout, measured }) => measured.map((one): Server => ({ ...one, checkout })))
    .sort((a, b) => only.indexOf(a.name) - only.indexOf(b.name));
  return { servers, stop: () => Promise.all(started.map(({ stop }) => stop())) };
}

function isBaseline(other: Server, own: Server): boolean {
  if (own.checkout || own === other) return false;
  if (other.checkout) return other.name === own.name;
  return other.name === etcdOf(own.name) || (own.name === 'local-nodes' && other.name === 'nodes');
}

function lineOf(op: Operation, clients: number, own: Series, other: Series): BesideLine {
  const perRequest = ({ promotedBytes, rounds }: Series) =>
    Math.round(promotedBytes / rounds.reduce((sum, round) => sum + round.operations, 0)) || null;
  const speed = ({ rounds }: Series) => Math.round(median(rounds.map((one) => one.opsPerSecond)));
  return {
    bench: 'beside',
    contender: own.server.name,
    other: other.server.checkout ?? other.server.name,
    op,
    clients,
    opsPerSecond: { own: speed(own), other: speed(other) },
    promotedBytes: { own: perRequest(own), other: perRequest(other) },
    ...compare(own.rounds.map((round, at) => ({ own: round, other: other.rounds[at] as Round }))),
  };
}

export function compare(
  pairs: readonly Pair[],
): Pick<BesideLine, 'pairs' | 'errors' | 'cpuUs' | 'cpu' | 'throughput'> {
  const timed = pairs.flatMap(({ own: { cpuUsPerOp: own }, other: { cpuUsPerOp: other } }) =>
    own && other ? [{ own, other }] : [],
  );
  const medianUs = (side: keyof Pair) => Math.round(median(timed.map((pair) => pair[side])));
  const isTimed = timed.length > 0;
  return {
    pairs: pairs.length,
    errors: pairs.reduce((sum, { own, other }) => sum + own.errors + other.errors, 0),
    cpuUs: isTimed ? { own: medianUs('own'), other: medianUs('other') } : null,
    cpu: isTimed ? spreadOf(timed.map(({ own, other }) => own / other)) : null,
    throughput: spreadOf(pairs.map(({ own, other }) => own.opsPerSecond / other.opsPerSecond)),
  };
}

function spreadOf(ratios: readonly number[]): Spread {
  return { median: median(ratios), low: percentile(ratios, 25), high: percentile(ratios, 75) };
}
