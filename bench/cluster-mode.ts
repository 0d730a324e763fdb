/**
 * Measures the outages of Quorate and of one plain Durable Object in workerd's cluster mode. It needs
 * SeaweedFS's `weed` on the PATH. docs/reference/benchmarks.md has the figures.
 *
 *   --runs 5            of each fault, each on a new cluster
 *   --storage 200,600   instead of failing a process, delays S3 by each of these milliseconds
 */
import { parseArgs } from 'node:util';
import {
  type Period,
  type Result,
  runTrial,
  type Trial,
} from '../test/support/cluster-mode/trial.ts';
import { median } from './support/statistics.ts';

const { values } = parseArgs({
  options: { runs: { type: 'string', default: '5' }, storage: { type: 'string' } },
});
if (!/^[1-9]\d*$/.test(values.runs) || !/^\d+(,\d+)*$/.test(values.storage ?? '0'))
  throw new Error('--runs must be a positive integer, and --storage a list such as 200,600');

const trials: Trial[] =
  values.storage?.split(',').map((ms) => ({ fault: { storageDelayMs: Number(ms) }, members: 1 })) ??
  ([1, 2] as const).flatMap((members) => [
    { fault: 'kill', members },
    { fault: 'freeze', members },
  ]);
const stores = ['quorate', 'plain'] as const;

const seconds = (ms: number) => (ms / 1_000).toFixed(1);
const spread = (times: number[]) =>
  `${seconds(median(times))} (${seconds(Math.min(...times))} to ${seconds(Math.max(...times))})`;
const nameOf = ({ fault }: Trial) =>
  typeof fault === 'object' ? `S3 ${fault.storageDelayMs} ms slower` : fault;

function describe(period: Period): string {
  const parts = stores.map((store) => {
    const { gapMs, latenciesMs, failures } = period[store];
    const times = latenciesMs.map(Math.round);
    const latency =
      times.length > 0 ? ` (median ${median(times)} ms, max ${Math.max(...times)} ms)` : '';
    return `${store}: gap ${seconds(gapMs)} s, ${failures} failed, ${times.length} written${latency}`;
  });
  return [`${period.elections} elections`, ...parts].join('; ');
}

const results = new Map(trials.map((trial) => [trial, [] as Result[]]));
for (let run = 1; run <= Number(values.runs); run += 1)
  for (const [trial, list] of results) {
    const result = await runTrial(trial).catch((error) => {
      console.error(`Run ${run}, ${nameOf(trial)}, ${trial.members} of 3 members: FAILED`, error);
      process.exitCode = 1;
    });
    if (!result) continue;
    list.push(result);
    console.error(`Run ${run}, ${nameOf(trial)}, ${trial.members} of 3 members: checked ${result.operations} operations and ${result.revisions} revisions
  before: ${describe(result.before)}
  during: ${describe(result.during)}`);
  }

console.log(
  '| Fault | Members in the process | Completed runs | Quorate (s) | Plain object (s) |\n|---|---|---|---|---|',
);
for (const [trial, list] of results) {
  if (list.length === 0) continue;
  const outages = stores.map((store) => spread(list.map(({ during }) => during[store].gapMs)));
  console.log(`| ${[nameOf(trial), trial.members, list.length, ...outages].join(' | ')} |`);
}
