/**
 * `npm run bench:tenants` measures what tenants cost a `quorate serve`, and how they affect each
 * other. docs/reference/benchmarks.md has the figures.
 *
 * - `--part costs`: memory, file descriptors, CPU time and disk space of a service with many
 *   tenants, of which few are active, compared with a service that has only those few
 * - `--part neighbour`: how one tenant's load affects another, with and without a rate limit
 * - `--part plan`: how long `quorate apply` takes to plan a file with that many tenants
 * - `--tenants 1000`: the number of tenants. Those that are missing in --data-dir are created.
 * - `--used 100`: the number of active tenants, each with one write and one read per second
 * - `--seconds 30`: the duration of each measured phase
 * - `--data-dir DIR`: a directory that is kept, so that later runs can reuse the tenants (default:
 *   a temporary one)
 * - `--evict-idle false`: like the variable EVICT_IDLE (default: true)
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { buildWorker } from '../scripts/build-worker.ts';
import { startService } from '../self-hosted/node/serving/workerd-process.ts';
import { measureNeighbour } from './measurements/neighbour.ts';
import { measureCosts } from './measurements/tenant-costs.ts';
import { measurePlan } from './measurements/tenant-plan.ts';
import { workDirectory } from './support/children.ts';

const { values: options } = parseArgs({
  options: {
    part: { type: 'string', default: 'costs' },
    tenants: { type: 'string', default: '1000' },
    used: { type: 'string', default: '100' },
    seconds: { type: 'string', default: '30' },
    'data-dir': { type: 'string' },
    'evict-idle': { type: 'string', default: 'true' },
  },
});

const worker = await buildWorker();
const apiToken = 'bench';

const start = (dataDirectory: string) => {
  mkdirSync(dataDirectory, { recursive: true });
  return startService(
    {
      host: '127.0.0.1',
      port: 0,
      dataDirectory,
      members: 3,
      openDefault: true,
      chaos: false,
      apiToken,
      evictIdle: options['evict-idle'] === 'true',
      log: 'inherit',
    },
    worker,
  );
};

const seconds = Number(options.seconds);
const fresh = (name: string) => join(workDirectory(), name);
switch (options.part) {
  case 'costs': {
    const tenants = Number(options.tenants);
    const used = Math.min(tenants, Number(options.used));
    const directories = { many: options['data-dir'] ?? fresh('many'), few: fresh('few') };
    await measureCosts({ start, directories, tenants, used, seconds });
    break;
  }
  case 'neighbour':
    await measureNeighbour({ start, directory: fresh('neighbour'), apiToken, seconds });
    break;
  case 'plan':
    await measurePlan({
      start,
      directory: options['data-dir'] ?? fresh('plan'),
      apiToken,
      tenants: Number(options.tenants),
    });
    break;
  default:
    throw new Error(`--part ${options.part}: expected costs, neighbour or plan`);
}
process.exit();
