/**
 * Prints the emulated figures of docs/reference/benchmarks.md and costs.md.
 * Usage: npm run bench:app -- [steady] [flood] [rate] [binding] [locks] [transactions] [requests] [rush] [booking] [scheduled] [tasks] [customers] [marginal] [prices]
 * By default, it runs the first three parts.
 */

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { roundTripMs } from '../../cli/commands/drill/assumed.ts';
import { median } from '../support/statistics.ts';
import { applications } from './applications.ts';
import type { Bill } from './bill.ts';
import { bindingRows, measureBinding } from './binding.ts';
import { hotels, measureBookings } from './booking.ts';
import { origins } from './cloud.ts';
import { customerRows, marginalRows, measureCustomers, measureMarginal } from './customers.ts';
import { measureBurst, measureHoldPrice, measureLateness, timers } from './holds.ts';
import { measureFlood, measureHighestRate, measureSteadyLoad, type Setup } from './measurements.ts';
import {
  locks,
  measureNewTenantBytes,
  measurePrice,
  reads,
  scrapes,
  sessionsAndLimits,
  transactions,
  type Workload,
  writes,
} from './prices.ts';
import { measureRequests, stores } from './requests.ts';
import { measureRush, shops } from './rush.ts';
import { measureTasks } from './tasks.ts';

const isolates = 32;
const sessionWorker = {
  name: 'The session Worker',
  application: applications.sessionWorker,
  isolates,
};
const batched = { name: 'With `batch: true`', application: applications.batched, isolates };
const homes = { name: 'Eight homes', application: applications.homes, isolates };
const plain = { name: 'Plain Durable Objects', application: applications.plain, isolates };
const secondsPerMonth = 30 * 24 * 3_600;

type Cells = readonly (string | number)[];

async function printTable<Row extends { readonly name: string }>(
  headings: Cells,
  rows: readonly Row[],
  cellsOf: (row: Row) => Promise<Cells>,
): Promise<void> {
  const print = (cells: Cells) =>
    console.log(`| ${cells.map((cell) => cell.toLocaleString('en')).join(' | ')} |`);
  console.log();
  print(headings);
  console.log(`|${'---|'.repeat(headings.length)}`);
  for (const row of rows) print([row.name, ...(await cellsOf(row))]);
}

const billHeadings = ['Object requests', 'Rows', 'Billed time (ms)', 'Dollars per million'];
const billCells = ({ objectRequests, rowsWritten, billedMs, dollarsPerMillion }: Bill) => [
  objectRequests.toFixed(1),
  rowsWritten.toFixed(1),
  Math.round(billedMs),
  dollarsPerMillion.toFixed(2),
];

async function monthlyCells(workload: Workload): Promise<Cells> {
  const bill = await measurePrice(workload);
  const monthly = (bill.dollarsPerMillion * workload.perSecond * secondsPerMonth) / 1e6;
  return [...billCells(bill), monthly.toFixed(2)];
}

/** At the higher rates, a run-in as long as a session would take too much CPU time. */
const loads = [
  { perSecond: 1, count: 2_800, runInSeconds: 1_800 },
  { perSecond: 10, count: 1_200 },
  { perSecond: 100, count: 2_000 },
];

async function steadyCells(setup: Setup): Promise<Cells> {
  const latencies = [];
  const dollars = [];
  for (const load of loads) {
    const hasLatency = load.perSecond === 10;
    // The other rates would double the benchmark's CPU time.
    if (setup === homes && !hasLatency) {
      dollars.push('Not measured');
      continue;
    }
    const { latencyMs, bill } = await measureSteadyLoad(setup, load);
    if (hasLatency) latencies.push(latencyMs('weur'), latencyMs('enam'), latencyMs('apac'));
    dollars.push(`$${bill.dollarsPerMillion.toFixed(2)}`);
  }
  return [...latencies.map((ms) => `${Math.round(ms)} ms`), ...dollars];
}

const printCustomers = () =>
  printTable(
    ['Each customer', 'Europe', 'North America', 'Asia', 'Registry calls', 'R2 calls', 'A million'],
    customerRows,
    async (row) => {
      const { latencyMs, registryCalls, bucketCalls, dollarsPerMillion } = await measureCustomers(
        row,
        row.count,
      );
      return [
        ...origins.map((origin) => `${Math.round(latencyMs(origin))} ms`),
        registryCalls.toFixed(2),
        bucketCalls.toFixed(2),
        `$${dollarsPerMillion.toFixed(2)}`,
      ];
    },
  );

const printMarginal = () =>
  printTable(
    [
      'One more customer',
      'Europe',
      'North America',
      'Asia',
      'A million requests or idle days',
      'Operations of 10,000 for a month',
      'Their storage',
    ],
    marginalRows,
    async (row) => {
      const { latencyMs, dollarsPerDay, storageDollarsPerMonth } = await measureMarginal(
        row,
        row.count,
      );
      const dollars = [
        (dollarsPerDay / (row.perDay || 1)) * 1e6,
        dollarsPerDay * 30 * 10_000,
        storageDollarsPerMonth * 10_000,
      ];
      return [
        ...origins.map((origin) => (row.perDay > 0 ? `${Math.round(latencyMs(origin))} ms` : '')),
        ...dollars.map((amount) => `$${amount.toFixed(2)}`),
      ];
    },
  );

async function printRequests(): Promise<void> {
  console.log('| Store | Get | Payment | Payment from Asia |\n|---|---|---|---|');
  for (const [name, settings] of Object.entries(stores)) {
    const times = await measureRequests(settings);
    console.log(`| ${name} | ${times.map((ms) => `${Math.round(ms)} ms`).join(' | ')} |`);
  }
}

async function printRush(): Promise<void> {
  await printTable(
    [
      ...['300 buyers', 'Sold of 100', 'Failed', 'Last response', 'Object calls for each'],
      ...['Commits a second', 'One call from Asia'],
    ],
    shops,
    async (shop) => {
      const rush = await measureRush(shop);
      return [
        rush.sold,
        rush.failed,
        `${(rush.slowestMs / 1_000).toFixed(1)} s`,
        rush.callsPerBuyer.toFixed(1),
        Math.round(rush.commitsPerSecond),
        `${Math.round(rush.fromAsiaMs)} ms`,
      ];
    },
  );
  execFileSync(process.execPath, [join(import.meta.dirname, 'rush-cpu.ts')], { stdio: 'inherit' });
}

async function printBookings(): Promise<void> {
  await printTable(['300 bookings', 'Failed', 'Calls a second'], hotels, async ({ deployment }) => {
    const { failed, perSecond } = await measureBookings(deployment);
    return [failed, Math.round(perSecond)];
  });
  execFileSync(process.execPath, [join(import.meta.dirname, 'booking-cpu.ts')], {
    stdio: 'inherit',
  });
}

async function printScheduled(): Promise<void> {
  await printTable(
    ['Timer', 'Median lateness', 'Worst lateness', 'The last of 1,000 at once', 'Calls a second'],
    timers,
    async (timer) => {
      const { medianMs, worstMs } = await measureLateness(timer);
      const lastMs = await measureBurst(timer, 1_000);
      const rate = lastMs > 0 ? Math.round(1e6 / lastMs) : 'No limit in this model';
      return [...[medianMs, worstMs, lastMs].map((ms) => `${Math.round(ms)} ms`), rate];
    },
  );
  const rates = [
    { heading: 'A hold every 100 s', perSecond: 0.01, count: 200 },
    { heading: '10 holds a second', perSecond: 10, count: 1_000 },
    { heading: '10 holds a second, ten times as many', perSecond: 10, count: 10_000 },
  ];
  for (const { heading, perSecond, count } of rates)
    await printTable([heading, ...billHeadings], timers, async (timer) =>
      billCells(await measureHoldPrice(timer, perSecond, count)),
    );
}

async function printTasks(): Promise<void> {
  const rate = async (name: string, count: number) =>
    Math.round((await measureTasks(name, count)).perSecond);
  const atOnce = async (name: string, count: number) =>
    (await measureTasks(name, count, 15_000)).atOnce;
  const slowestPut = async (name: string, count: number) =>
    `${(await measureTasks(name, count, 10_000)).slowestPutMs} ms`;
  const rows = [
    { name: 'Tasks with one put, a second', measure: rate, task: 'put', count: 200 },
    { name: 'The same with `concurrency: 128`', measure: rate, task: 'put-wide', count: 2_000 },
    { name: 'Slow tasks of one function at once', measure: atOnce, task: 'slow', count: 200 },
    { name: 'The same with `concurrency: 128`', measure: atOnce, task: 'slow-wide', count: 200 },
    { name: 'Slowest put without tasks', measure: slowestPut, task: 'several', count: 0 },
    {
      name: 'Slowest put beside tasks with five slow requests',
      measure: slowestPut,
      task: 'several',
      count: 6,
    },
    {
      name: 'The same with `concurrency: 128`',
      measure: slowestPut,
      task: 'several-wide',
      count: 200,
    },
  ];
  await printTable(
    ['Measurement', 'Calls', 'Result', 'With ten times as many calls'],
    rows,
    async ({ measure, task, count }) => [
      count,
      await measure(task, count),
      await measure(task, 10 * count),
    ],
  );
}

const parts: Record<string, () => Promise<void>> = {
  steady: () =>
    printTable(
      [
        ...['Application', 'Europe', 'North America', 'Asia'],
        ...loads.map(({ perSecond }) => `A million at ${perSecond}/s`),
      ],
      [sessionWorker, homes, plain],
      steadyCells,
    ),
  flood: () =>
    printTable(
      ['Flood', 'Admitted', "Other visitors' requests", 'Of which failed', 'Object requests'],
      [sessionWorker, plain],
      async (setup) => {
        const { admitted, others, othersFailed, objectRequests } = await measureFlood(setup, 10);
        return [admitted, others, othersFailed, objectRequests];
      },
    ),
  rate() {
    let ofOne = 0;
    return printTable(
      ['Application', 'Highest rate per second'],
      [sessionWorker, batched, homes],
      async (setup) => {
        if (setup === homes) return [await measureHighestRate(homes, 6 * ofOne)];
        if (setup === batched) return [await measureHighestRate(batched, 500)];
        ofOne = await measureHighestRate(sessionWorker, 500);
        return [ofOne];
      },
    );
  },
  binding: () =>
    printTable(['Workload', 'Latency', 'A million'], bindingRows, async (row) => {
      const { latencies, dollarsPerMillion } = await measureBinding(row, row.workload);
      const ms = Math.max(...latencies.map(median));
      return [
        // bench:wan has the latency of requests that leave their region.
        ms < roundTripMs('weur', 'eeur') ? `${Math.round(ms)} ms` : 'Via the leader',
        dollarsPerMillion === undefined ? '' : `$${dollarsPerMillion.toFixed(2)}`,
      ];
    }),
  locks: () =>
    printTable(['Workload', ...billHeadings], locks, async (workload) =>
      billCells(await measurePrice(workload)),
    ),
  transactions: () =>
    printTable(['Workload', ...billHeadings], transactions, async (workload) =>
      billCells(await measurePrice(workload)),
    ),
  requests: printRequests,
  rush: printRush,
  booking: printBookings,
  scheduled: printScheduled,
  tasks: printTasks,
  customers: printCustomers,
  marginal: printMarginal,
  async prices() {
    const cellsOf = async (workload: Workload) => billCells(await measurePrice(workload));
    const monthly = [...billHeadings, 'Dollars per month'];
    await printTable(['Writes per minute', ...monthly], writes, monthlyCells);
    await printTable(['Workload', ...billHeadings], sessionsAndLimits, cellsOf);
    await printTable(['Read', ...billHeadings], reads, cellsOf);
    await printTable(['Workload', ...monthly], scrapes, monthlyCells);
    console.log(`\nA new tenant takes ${Math.round((await measureNewTenantBytes()) / 1_000)} KB.`);
  },
};

const chosen = process.argv.slice(2);
if (!chosen.every((name) => Object.hasOwn(parts, name))) {
  console.error(`Usage: npm run bench:app -- [${Object.keys(parts).join('] [')}]`);
  process.exit(2);
}
console.log(
  "All figures but CPU times are emulated in virtual time. None was measured on Cloudflare's network.",
);
console.log("Requests share no calls, which is openStore's default, unless a row says otherwise.");
for (const [name, run] of Object.entries(parts))
  if ((chosen.length > 0 ? chosen : ['steady', 'flood', 'rate']).includes(name)) await run();
