/** Measures how long `quorate apply` takes to plan a large file, and how many tenants that wakes. */
import { execFile } from 'node:child_process';
import { readdirSync, readlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Service } from '../../self-hosted/node/serving/workerd-process.ts';

interface PlanTask {
  readonly start: (dataDirectory: string) => Promise<Service>;
  readonly directory: string;
  readonly apiToken: string;
  readonly tenants: number;
}

/** The built command, as users run it. `npm run build` creates it. */
const cli = join(import.meta.dirname, '..', '..', 'dist', 'quorate.js');

/** Each Durable Object that is in memory has its database open. */
function openDatabases({ pid }: Service): number {
  const paths = readdirSync(`/proc/${pid}/fd`).map((fd) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${fd}`);
    } catch {
      return 'closed meanwhile';
    }
  });
  return new Set(paths.filter((path) => /[0-9a-f]{64}\.sqlite$/.test(path))).size;
}

export async function measurePlan({
  start,
  directory,
  apiToken,
  tenants,
}: PlanTask): Promise<void> {
  const file = `${directory}.yaml`;
  const apply = async (service: Service, plan: string, ...flags: string[]) => {
    const entry = (_: unknown, n: number) =>
      `  bench-${n}:\n    size: 1\n    regions: [weur]\n    labels: {plan: ${plan}, n: ${n}}\n`;
    writeFileSync(file, `tenants:\n${Array.from({ length: tenants }, entry).join('')}`);
    const args = [cli, 'apply', file, '--server', service.url, '--token', apiToken, ...flags];
    const begun = performance.now();
    const { stdout } = await promisify(execFile)(process.execPath, args, { maxBuffer: 2 ** 28 });
    const seconds = ((performance.now() - begun) / 1_000).toFixed(1);
    return `${stdout.trimEnd().split('\n').at(-1)} ${seconds} s`;
  };
  const creating = await start(directory);
  console.log(await apply(creating, 'free'));
  await creating.stop();

  const service = await start(directory);
  await fetch(`${service.url}/admin/tenants?limit=1`, {
    headers: { authorization: `Bearer ${apiToken}` },
  });
  for (const plan of ['free', 'gold']) {
    const before = openDatabases(service);
    const result = await apply(service, plan, '--dry-run');
    console.log(`${result}, objects in memory: ${before} before, ${openDatabases(service)} after`);
  }
  await service.stop();
}
