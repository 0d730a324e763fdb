/**
 * `node bench/overload.ts`: offers lists and puts to three nodes at multiples of their capacity, and
 * reports how many a second succeed. It measures etcd too, if that is on the PATH.
 *
 *   --seconds 20        of each load; only the responses in its second half count
 *   --connections 8000  the most requests in flight; further ones count as unsent
 *   --only list         or put
 *   --factors 0.5,1,2,5 the multiples of the capacity
 *   --shared-port       use the shared port, instead of the HTTP-only port
 *   --max-connections N use the shared port with this limit
 *   --timeout 5         the seconds after which a client gives up
 *   --tenants N         spread the load over this many tenants, and leave out etcd
 *   --no-etcd
 *   --checkout DIR      whose code the nodes run
 */
import { mkdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { ContenderMissing, type Service } from './contenders/contender.ts';
import { startEtcd } from './contenders/etcd.ts';
import { startNodes } from './contenders/nodes.ts';
import { preload } from './contenders/preload.ts';
import { ConnectionPool } from './load/connection-pool.ts';
import { keyCount, keyOf, operationPath, randomValue } from './load/workload.ts';
import { repoRoot, workDirectory } from './support/children.ts';

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '20' },
    connections: { type: 'string', default: '8000' },
    factors: { type: 'string', default: '0.5,1,2,5' },
    'max-connections': { type: 'string' },
    'shared-port': { type: 'boolean' },
    timeout: { type: 'string', default: '5' },
    'no-etcd': { type: 'boolean' },
    tenants: { type: 'string' },
    only: { type: 'string' },
    checkout: { type: 'string', default: repoRoot },
  },
});
const seconds = Number(values.seconds);
const factors = values.factors.split(',').map(Number);
const timeoutMs = 1_000 * Number(values.timeout);
const connectionsMax = Number(values.connections);
const tenantPaths = values.tenants
  ? Array.from({ length: Number(values.tenants) }, (_, n) => `/t/flood-${n}`)
  : [''];

const value = randomValue();
const loads = {
  list: {
    path: operationPath.get,
    clients: 4,
    body: () => ({ key: keyOf(0), range_end: keyOf(900) }),
  },
  put: {
    path: operationPath.put,
    clients: 64,
    body: (n: number) => ({ key: keyOf(n % keyCount), value }),
  },
};
type Load = (typeof loads)['list' | 'put'];
type Outcome = 'served' | 'refused' | 'failed' | 'unsent';

async function send(pool: ConnectionPool, { path, body }: Load, n: number): Promise<Outcome> {
  if (pool.inFlight >= connectionsMax) return 'unsent';
  const status = await pool.post(
    tenantPaths[n % tenantPaths.length] + path,
    JSON.stringify(body(n)),
  );
  return status === 200 ? 'served' : status === 429 ? 'refused' : 'failed';
}

/** The rate that a few clients reach if each waits for its response. */
async function capacityOf(pool: ConnectionPool, load: Load): Promise<number> {
  const startedMs = performance.now();
  let served = 0;
  const client = async () => {
    while (performance.now() - startedMs < 3_000)
      if ((await send(pool, load, served)) === 'served') served += 1;
  };
  await Promise.all(Array.from({ length: load.clients }, client));
  return (1_000 * served) / (performance.now() - startedMs);
}

async function offer(pool: ConnectionPool, load: Load, rate: number) {
  const startedMs = performance.now();
  const endedMs = startedMs + 1_000 * seconds;
  const counts = { served: 0, refused: 0, failed: 0, unsent: 0 };
  const count = (outcome: Outcome) => {
    const leftMs = endedMs - performance.now();
    if (leftMs > 0 && leftMs < 500 * seconds) counts[outcome] += 1;
  };
  const calls: Promise<void>[] = [];
  while (calls.length < seconds * rate) {
    const due = Math.min(seconds, (performance.now() - startedMs) / 1_000) * rate;
    while (calls.length < due) calls.push(send(pool, load, calls.length).then(count));
    await sleep(2);
  }
  await Promise.all(calls);
  const perSecond = (outcome: Outcome) => Math.round(counts[outcome] / (seconds / 2));
  for (let sentMs = 0; performance.now() - sentMs > 500 && sentMs < endedMs + 60_000;) {
    sentMs = performance.now();
    if ((await send(pool, load, 0)) !== 'served') await sleep(501);
  }
  return {
    'served/s': perSecond('served'),
    'refused/s': perSecond('refused'),
    'failed/s': perSecond('failed'),
    'unsent/s': perSecond('unsent'),
    'normal after (s)': Math.round(Math.max(0, performance.now() - endedMs) / 100) / 10,
  };
}

async function measure(service: Service): Promise<void> {
  for (const path of tenantPaths) await preload({ ...service, url: service.url + path });
  const pool = new ConnectionPool(service.url, timeoutMs);
  const rows = [];
  for (const [name, load] of Object.entries(loads)) {
    if (values.only && values.only !== name) continue;
    // The first run compiles the code.
    await capacityOf(pool, load);
    const capacity = Math.round(await capacityOf(pool, load));
    for (const factor of factors) {
      rows.push({ name, capacity, factor, ...(await offer(pool, load, factor * capacity)) });
      await sleep(3_000);
    }
  }
  pool.close();
  console.log(service.description);
  console.table(rows);
}

const directory = workDirectory();
const limit = values['max-connections'];
const limitFlags = limit === undefined ? [] : ['--max-connections', limit];
const sharedFlags = values['shared-port'] || limit ? limitFlags : undefined;
const variables: Record<string, string> = values.tenants ? { OPEN_TENANTS: 'true' } : {};
const starters = {
  nodes: (at: string) => startNodes(at, resolve(values.checkout), variables, sharedFlags),
  ...(!values['no-etcd'] && !values.tenants && { etcd: startEtcd }),
};
for (const [name, start] of Object.entries(starters)) {
  mkdirSync(join(directory, name), { recursive: true });
  try {
    const service = await start(join(directory, name));
    await measure(service).finally(() => service.stop());
  } catch (error) {
    if (!(error instanceof ContenderMissing)) throw error;
    console.log(`${name} is left out: ${error.message}`);
  }
}
