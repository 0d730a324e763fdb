/**
 * `npm run bench:wan` measures the write and read latency of a group spread over the world,
 * compared with the lower bound from its round-trip times, and how long it takes to recover from a
 * lost leader. The members, Raft core, state machine and router are the real code, and the network
 * and time are simulated. The results depend only on the seeds. bench/README.md explains each
 * table.
 */
import { parseArgs } from 'node:util';
import { commitMs } from '../support/cloudflare.ts';
import { commitsBoundMs } from './bounds.ts';
import type { GroupOptions } from './group.ts';
import { type LowRateResult, measureAtLowRate, measureUnderLoad, operations } from './latency.ts';
import { failoverTable, localReadsTable } from './local-reads.ts';
import { placements } from './placements.ts';
import { measureReads, readsTable } from './reads.ts';
import { type Loss, measureRecovery, type Recovery } from './recovery.ts';
import {
  boundsTable,
  type Loaded,
  loadTable,
  ratiosTable,
  recoveryTable,
  regionsText,
} from './tables.ts';

const seed = 1;
const lossProbability = 0.01;
const clients = 64;
const losses: readonly Loss[] = ['error', 'silence'];

interface Sizes {
  /**
   * The number of requests per region and operation. Without message loss, their latencies hardly
   * differ.
   */
  readonly perRegion: number;
  readonly perRegionWithLoss: number;
  /** Repetitions of a recovery, each with another seed. */
  readonly seeds: number;
  /** The duration of each workload of a tenant with replicas. */
  readonly seconds: number;
}

const fullSizes: Sizes = { perRegion: 10, perRegionWithLoss: 100, seeds: 5, seconds: 300 };
const quickSizes: Sizes = { perRegion: 3, perRegionWithLoss: 30, seeds: 1, seconds: 60 };

async function run(sizes: Sizes): Promise<void> {
  console.log(`Regions and the Azure regions that stand for them: ${regionsText()}.`);
  section('Lower bound of a read at the leader, in ms, by region of the client');
  console.log(boundsTable(placements));
  section(`Ratio to the bound, nothing lost (a write's bound: + ${commitsBoundMs(commitMs)} ms)`);
  console.log(await ratios({ seed }, sizes.perRegion));
  section(`Ratio to the bound, ${lossProbability * 100} % of the messages between members lost`);
  console.log(await ratios({ seed, lossProbability }, sizes.perRegionWithLoss));
  section(`${clients} clients, spread over the regions, one request at a time each`);
  console.log(loadTable(await underLoad()));
  section('From the loss of the leader to the next acknowledged write, in ms');
  console.log(recoveryTable(await recoveries(sizes.seeds)));
}

function section(title: string): void {
  console.log(`\n### ${title}\n`);
}

async function ratios(options: GroupOptions, perRegion: number): Promise<string> {
  const measured: LowRateResult[] = [];
  for (const placement of placements)
    measured.push(await measureAtLowRate(placement, options, perRegion));
  return ratiosTable(measured);
}

async function underLoad(): Promise<Loaded[]> {
  const loaded: Loaded[] = [];
  for (const placement of placements)
    for (const operation of operations) {
      const result = await measureUnderLoad(placement, { seed }, operation, clients);
      loaded.push({ placement, result });
    }
  return loaded;
}

async function recoveries(seeds: number): Promise<Recovery[]> {
  const measured: Recovery[] = [];
  for (const placement of placements)
    for (const loss of losses)
      for (const count of [1, clients])
        measured.push(await measureRecovery(placement, loss, count, seeds));
  return measured;
}

const flag = { type: 'boolean', default: false } as const;
const { values } = parseArgs({ options: { quick: flag, replicas: flag, 'local-reads': flag } });
const sizes = values.quick ? quickSizes : fullSizes;
const isAll = !values.replicas && !values['local-reads'];
if (isAll) await run(sizes);
if (isAll || values.replicas) {
  section('Voters in weur, eeur and enam, replicas in wnam, apac and oc: median in ms, by region');
  console.log(readsTable(await measureReads(seed, sizes.seconds)));
}
if (isAll || values['local-reads']) {
  section('Readers of flags, and five other writes a second from weur');
  console.log(await localReadsTable(seed, sizes.seconds));
  section('The slowest read around the loss of the leader, in ms');
  console.log(await failoverTable(sizes.seeds));
}
