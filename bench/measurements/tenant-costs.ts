/**
 * Compares a service that has many tenants, of which few are active, with a service that has only
 * those few.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { processStat } from '../../cli/system/processes.ts';
import type { Service } from '../../self-hosted/node/serving/workerd-process.ts';
import { inParallel } from '../support/http.ts';
import { median } from '../support/statistics.ts';

interface CostsTask {
  readonly start: (dataDirectory: string) => Promise<Service>;
  readonly directories: { readonly many: string; readonly few: string };
  readonly tenants: number;
  readonly used: number;
  /** The duration of each measured phase. */
  readonly seconds: number;
}

interface Costs {
  readonly memoryBytes: number;
  readonly descriptors: number;
  readonly processorMs: number;
  readonly atMs: number;
}

const concurrency = 4;
const triesMax = 5;
const mebibyte = 1024 * 1024;
const ticksPerSecond = 100;

function costsOf({ pid }: Service): Costs {
  const fields = processStat(pid) ?? [];
  const ticks = Number(fields[11]) + Number(fields[12]);
  const resident = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
  return {
    memoryBytes: Number(resident) * 1_024,
    descriptors: readdirSync(`/proc/${pid}/fd`).length,
    processorMs: (ticks * 1_000) / ticksPerSecond,
    atMs: performance.now(),
  };
}

function diskBytes(directory: string): number {
  // The exit status is ignored, because du fails if an evicted object's files disappear while it
  // runs.
  const { stdout } = spawnSync('du', ['-sk', directory], { encoding: 'utf8' });
  return Number(stdout.split('\t')[0]) * 1_024;
}

/** Retries after a 5xx response, because a write can time out on a busy machine. */
async function write({ url }: Service, tenant: number): Promise<void> {
  const path = `${url}/t/bench-${tenant}/v1/kv/a`;
  for (let tries = 1; ; tries += 1) {
    const response = await fetch(path, { method: 'PUT', body: 'x' });
    await response.arrayBuffer();
    if (response.ok) return;
    if (response.status < 500 || tries === triesMax)
      throw new Error(`bench-${tenant}: ${response.status}`);
  }
}

/** Creates the tenants that are missing from the directory, using a temporary service. */
async function createTenants(
  { start }: CostsTask,
  directory: string,
  count: number,
): Promise<void> {
  const countFile = join(directory, 'bench-tenants');
  const known = existsSync(countFile) ? Number(readFileSync(countFile, 'utf8')) : 0;
  if (known >= count) return;
  const service = await start(directory);
  const [before, diskBefore] = [costsOf(service), diskBytes(directory)];
  const times: number[] = [];
  await inParallel(count - known, concurrency, async (n) => {
    const begun = performance.now();
    await write(service, known + n);
    times.push(performance.now() - begun);
  });
  const processorMs = (costsOf(service).processorMs - before.processorMs) / times.length;
  const diskKibPerTenant = (diskBytes(directory) - diskBefore) / times.length / 1_024;
  writeFileSync(countFile, String(count));
  await service.stop();
  console.log(
    `created ${times.length}: median ${median(times).toFixed(0)} ms with ${concurrency} at once, ${processorMs.toFixed(0)} ms of processor time and ${diskKibPerTenant.toFixed(0)} KiB of disk each`,
  );
}

/** Sends one write and one read per second to each active tenant. */
async function use(service: Service, { used, seconds }: CostsTask): Promise<void> {
  const end = performance.now() + seconds * 1_000;
  const client = async (tenant: number) => {
    await sleep((1_000 * tenant) / used);
    while (performance.now() < end) {
      const begun = performance.now();
      await write(service, tenant);
      await (await fetch(`${service.url}/t/bench-${tenant}/v1/kv/a`)).arrayBuffer();
      await sleep(Math.max(0, 1_000 - (performance.now() - begun)));
    }
  };
  await Promise.all(Array.from({ length: used }, (_, tenant) => client(tenant)));
}

export async function measureCosts(task: CostsTask): Promise<void> {
  const { start, directories, tenants, used, seconds } = task;
  await createTenants(task, directories.few, used);
  await createTenants(task, directories.many, tenants);
  const few = await start(directories.few);
  const many = await start(directories.many);
  const both = [few, many];
  const row = (...cells: readonly (string | number)[]) => console.log(`| ${cells.join(' | ')} |`);
  const columns = ['memory, MiB', 'descriptors', 'processor'].flatMap((label) => [
    `${label}: ${used} tenants`,
    `${tenants} tenants`,
  ]);
  console.log('');
  row('', ...columns);
  row('---', ...columns.map(() => '---'));
  /**
   * The services are measured concurrently, so that other load on the machine affects them equally.
   */
  const report = async (
    label: string,
    services: readonly Service[],
    work: (service: Service) => Promise<unknown>,
  ) => {
    const before = services.map(costsOf);
    const peakDescriptors = services.map(() => 0);
    const count = () => {
      for (const [index, service] of services.entries())
        peakDescriptors[index] = Math.max(
          peakDescriptors[index] ?? 0,
          costsOf(service).descriptors,
        );
    };
    const counting = setInterval(count, 1_000);
    await Promise.all(services.map(work));
    clearInterval(counting);
    const after = services.map(costsOf);
    const cells = [
      after.map(({ memoryBytes }) => (memoryBytes / mebibyte).toFixed(0)),
      after.map(({ descriptors }, index) =>
        work === idle ? descriptors : (peakDescriptors[index] ?? 0),
      ),
      after.map(({ processorMs, atMs }, index) => {
        const since = before[index] as Costs;
        return `${((100 * (processorMs - since.processorMs)) / (atMs - since.atMs)).toFixed(1)} %`;
      }),
    ];
    row(label, ...cells.flatMap((pair) => (pair.length === 2 ? pair : ['', ...pair])));
  };
  const idle = () => sleep(seconds * 1_000);
  const inUse = (service: Service) => use(service, task);
  await report(`just started, for ${seconds} s`, both, idle);
  await report(`${used} in use for ${seconds} s`, both, inUse);
  await report(`none in use for ${seconds} s`, both, idle);
  await report('each was used once', [many], () =>
    inParallel(tenants, concurrency, (tenant) => write(many, tenant)),
  );
  await report(`none in use for ${seconds} s`, [many], idle);
  await report(`${used} in use for ${seconds} s`, [many], inUse);
  await Promise.all(both.map((service) => service.stop()));
}
