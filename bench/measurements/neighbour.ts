/**
 * Measures one tenant's latency while another tenant loads the same process. The scenarios
 * alternate, so a change in the machine's speed affects all of them.
 *
 * A p99 needs several thousand requests. A short run reports the slowest of a few requests instead,
 * which mostly shows whether a garbage collection happened.
 */
import type { Service } from '../../self-hosted/node/serving/workerd-process.ts';
import { findLoadGenerator } from '../load/load.ts';
import { createWorkload, type Operation, operations } from '../load/workload.ts';
import { workDirectory } from '../support/children.ts';
import { median, percentile } from '../support/statistics.ts';
import { openLoop } from './open-loop.ts';

interface NeighbourTask {
  readonly start: (dataDirectory: string) => Promise<Service>;
  readonly directory: string;
  readonly apiToken: string;
  /** The time for all rounds of one state. */
  readonly seconds: number;
}

const rounds = 5;
/** The measured tenant gets this many gets a second, and as many puts at the same time. */
const perSecond = 50;
const clients = 64;
/** The rate limit as a fraction of the process's capacity, as docs/operate/tenants.md advises. */
const limitFraction = 0.1;

export async function measureNeighbour({
  start,
  directory,
  ...task
}: NeighbourTask): Promise<void> {
  const service = await start(directory);
  const workload = createWorkload(workDirectory());
  const generator = findLoadGenerator();
  const callAdmin = async (method: string, name: string, body: object) => {
    const headers = { authorization: `Bearer ${task.apiToken}` };
    const init = { method, headers, body: JSON.stringify(body) };
    const response = await fetch(`${service.url}/admin/tenants/${name}`, init);
    if (!response.ok)
      throw new Error(`${method} ${name}: ${response.status} ${await response.text()}`);
  };
  for (const name of ['quiet', 'loud']) await callAdmin('PUT', name, {});
  const seconds = Math.max(1, Math.round(task.seconds / rounds));
  const load = (forSeconds: number) => {
    const url = `${service.url}/t/loud`;
    return generator.run({ url, operation: 'put', workload, clients, seconds: forSeconds });
  };
  const { opsPerSecond } = await load(seconds);
  const limit = Math.max(1, Math.round(limitFraction * opsPerSecond));
  const states = [
    { name: 'alone', isLoaded: false, limit: null },
    { name: `beside a load with requests_per_second ${limit}`, isLoaded: true, limit },
    { name: 'beside the same load without a limit', isLoaded: true, limit: null },
  ];
  const results = states.map(() => ({
    get: [] as number[],
    put: [] as number[],
    served: [] as number[],
  }));
  for (let round = 0; round < rounds; round += 1) {
    for (const [index, state] of states.entries()) {
      await callAdmin('PATCH', 'loud', { requests_per_second: state.limit });
      const loading = state.isLoaded ? load(seconds + 1) : null;
      const pace = { workload, perSecond, seconds, isRandom: true };
      const measure = async (op: Operation) => {
        const { timesMs, errors } = await openLoop([`${service.url}/t/quiet`], op, pace);
        if (errors > 0) throw new Error(`${errors} of the ${op}s failed`);
        results[index]?.[op].push(percentile(timesMs, 99));
      };
      await Promise.all(operations.map(measure));
      results[index]?.served.push((await loading)?.opsPerSecond ?? 0);
    }
  }
  await service.stop();
  const [alone] = results;
  console.log(
    `\n| a tenant with ${perSecond} gets and ${perSecond} puts a second | get p99, ms | put p99, ms | x alone | the load got, a second |`,
  );
  console.log('| --- | --- | --- | --- | --- |');
  for (const [index, { name }] of states.entries()) {
    const { get = [], put = [], served = [] } = results[index] ?? {};
    const ratios = [get, put].map((times, op) => {
      const before = [alone?.get, alone?.put][op] ?? [];
      return (median(times) / median(before)).toFixed(1);
    });
    const cells = [median(get).toFixed(1), median(put).toFixed(1), ratios.join(', ')];
    console.log(`| ${[name, ...cells, median(served).toFixed(0)].join(' | ')} |`);
  }
}
