/**
 * Latency of writes and linearizable reads, from every region, in virtual time.
 *
 * At a low rate: an open loop, one request about every second, so that none waits for another.
 * Under load: closed loops of clients that are spread over the regions.
 */

import { type Region, regions } from '../../cli/commands/drill/assumed.ts';
import { commitMs } from '../support/cloudflare.ts';
import { commitsBoundMs, followerBoundMs, leaderBoundMs, ledBy } from './bounds.ts';
import { callMs } from './delays.ts';
import { Group, type GroupOptions } from './group.ts';
import type { Placement } from './placements.ts';

export type Operation = 'write' | 'read' | 'read at follower';

export const operations: readonly Operation[] = ['write', 'read', 'read at follower'];

export interface LowRateResult {
  readonly placement: Placement;
  readonly samples: readonly Sample[];
  /** The number of leader changes during the measurement. */
  readonly elections: number;
}

/** The measurements of one operation by the clients of one region. */
export interface Sample {
  readonly region: Region;
  readonly operation: Operation;
  /** Latency divided by the bound of this region and of the leader that served the request. */
  readonly ratios: number[];
  readonly excessMs: number[];
  /** The number of failed requests. Their latencies are included. */
  errors: number;
  /**
   * The calls between members from the start of one request to the start of the next. Counted only
   * at the low rate.
   */
  calls: number;
}

/** The interval between requests of the open loop is drawn from [min, max). */
const intervalMinMs = 800;
const intervalMaxMs = 1_200;
/** No request takes longer, because the default deadline expires. */
const longestMs = 5_500;

export async function measureAtLowRate(
  placement: Placement,
  options: GroupOptions,
  perRegion: number,
): Promise<LowRateResult> {
  const group = await startGroup(placement, options);
  const { world, traffic } = group.cluster;
  const samples = emptySamples();
  const { term } = group.cluster.status(1);
  for (let round = 0; round < perRegion; round += 1) {
    for (const sample of samples) {
      traffic.length = 0;
      void measureOne(group, sample);
      await world.pass(intervalMinMs + world.random() * (intervalMaxMs - intervalMinMs));
      sample.calls += traffic.filter(({ path }) => path === 'peer').length;
    }
  }
  await world.pass(longestMs);
  return { placement, samples, elections: group.cluster.status(1).term - term };
}

/** The combined measurements of many clients in all regions. */
export interface LoadResult {
  readonly operation: Operation;
  readonly perSecond: number;
  readonly ratios: readonly number[];
  readonly excessMs: readonly number[];
  readonly requestsPerEntry: number | null;
  readonly callsPerRequest: number;
  readonly errors: number;
}

const warmUpMs = 1_000;
const measuredMs = 4_000;

export async function measureUnderLoad(
  placement: Placement,
  options: GroupOptions,
  operation: Operation,
  clients: number,
): Promise<LoadResult> {
  const group = await startGroup(placement, options);
  const { cluster } = group;
  const load = new Load(group, operation, clients);
  await cluster.world.pass(warmUpMs);
  load.forget();
  cluster.traffic.length = 0;
  const entriesBefore = cluster.status(1).lastIndex;
  await cluster.world.pass(measuredMs);
  const requests = load.samples.reduce((sum, { ratios }) => sum + ratios.length, 0);
  const entries = cluster.status(1).lastIndex - entriesBefore;
  const calls = cluster.traffic.filter(({ path }) => path === 'peer').length;
  load.stop();
  return {
    operation,
    perSecond: requests / (measuredMs / 1_000),
    ratios: load.samples.flatMap(({ ratios }) => ratios),
    excessMs: load.samples.flatMap(({ excessMs }) => excessMs),
    requestsPerEntry: entries === 0 ? null : requests / entries,
    callsPerRequest: calls / requests,
    errors: load.samples.reduce((sum, { errors }) => sum + errors, 0),
  };
}

/** Clients that each send one request at a time. They are assigned to the regions round-robin. */
class Load {
  readonly samples: readonly Sample[];
  private readonly group: Group;
  private running = true;

  constructor(group: Group, operation: Operation, clients: number) {
    this.group = group;
    this.samples = emptySamples().filter((sample) => sample.operation === operation);
    for (let client = 0; client < clients; client += 1) void this.run(client);
  }

  forget(): void {
    for (const sample of this.samples) {
      sample.ratios.length = 0;
      sample.excessMs.length = 0;
      sample.errors = 0;
    }
  }

  stop(): void {
    this.running = false;
  }

  private async run(client: number): Promise<void> {
    const sample = this.samples[client % this.samples.length];
    while (this.running && sample) await measureOne(this.group, sample);
  }
}

function emptySamples(): Sample[] {
  return regions.flatMap((region) =>
    operations.map((operation) => {
      return { region, operation, ratios: [], excessMs: [], errors: 0, calls: 0 };
    }),
  );
}

async function measureOne(group: Group, sample: Sample): Promise<void> {
  const { world } = group.cluster;
  const begunAt = world.now;
  const isAtFollower = sample.operation === 'read at follower';
  const { ok, boundMs } = await (isAtFollower
    ? followerRead(group, sample)
    : leaderRequest(group, sample));
  const latencyMs = world.now - begunAt;
  sample.ratios.push(latencyMs / boundMs);
  sample.excessMs.push(latencyMs - boundMs);
  if (!ok) sample.errors += 1;
}

async function leaderRequest(group: Group, { region, operation }: Sample) {
  const result = await (operation === 'write' ? group.write(region) : group.read(region));
  const members = ledBy(group.placement.members, result.servedBy?.place ?? 1);
  const commitsMs = operation === 'write' ? commitsBoundMs(commitMs) : 0;
  return { ok: result.ok, boundMs: leaderBoundMs(region, members, callMs) + commitsMs };
}

/** Reads at the follower that is nearest to the client. */
async function followerRead(group: Group, { region }: Sample) {
  const leader = group.cluster.leader() ?? 1;
  const { members } = group.placement;
  const [slot = 0] = members
    .map((_, at) => at + 1)
    .filter((at) => at !== leader)
    .toSorted((a, b) => distanceMs(region, members[a - 1]) - distanceMs(region, members[b - 1]));
  const ok = await group.readAtFollower(region, slot);
  const ordered = ledBy(members, leader);
  const at = slot < leader ? slot + 1 : slot;
  return { ok, boundMs: followerBoundMs(region, ordered, at, callMs) };
}

function distanceMs(from: Region, to: Region | undefined): number {
  return to === undefined ? Number.POSITIVE_INFINITY : callMs(from, to);
}

async function startGroup(placement: Placement, options: GroupOptions): Promise<Group> {
  const group = new Group(placement, options);
  await group.begin();
  return group;
}
