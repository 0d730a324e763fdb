/**
 * `npx node bench/overload.ts`: offers lists and puts to three nodes at multiples of their capacity, and
 * reports how many a second succeed. It measures etcd too, if that is on the PATH.
 *
 *   --seconds 20      of each load; only the responses in its second half count
 *   --only list       or put
 *   --checkout DIR    whose code the nodes run
 */
import { mkdirSync } from 'node:fs';
import { Agent, request } from 'node:http';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { ContenderMissing, type Service } from './contenders/contender.ts';
import { startEtcd } from './contenders/etcd.ts';
import { startNodes } from './contenders/nodes.ts';
import { preload } from './contenders/preload.ts';
import { keyCount, keyOf, operationPath, randomValue } from './load/workload.ts';
import { repoRoot, workDirectory } from './support/children.ts';

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '20' },
    only: { type: 'string' },
    checkout: { type: 'string', default: repoRoot },
  },
});
const seconds = Number(values.seconds);
const factors = [0.5, 1, 2, 5];
const timeoutMs = 5_000;
/** Further requests count as unsent, because each needs a connection. */
const inFlightMax = 8_000;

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

const agent = new Agent({ keepAlive: true, maxFreeSockets: inFlightMax, timeout: 4_000 });
let inFlight = 0;

async function send(url: string, { path, body }: Load, n: number): Promise<Outcome> {
  if (inFlight >= inFlightMax) return 'unsent';
  inFlight += 1;
  const outcome = await new Promise<Outcome>((done) => {
    const options = { method: 'POST', agent, signal: AbortSignal.timeout(timeoutMs) };
    const sent = request(url + path, options, (response) => {
      const { statusCode } = response;
      const outcome = statusCode === 200 ? 'served' : statusCode === 429 ? 'refused' : 'failed';
      response
        .on('end', () => done(outcome))
        .on('error', () => done('failed'))
        .resume();
    });
    sent.on('error', () => done('failed')).end(JSON.stringify(body(n)));
  });
  inFlight -= 1;
  return outcome;
}

/** The rate that a few clients reach if each waits for its response. */
async function capacityOf(url: string, load: Load): Promise<number> {
  const startedMs = performance.now();
  let served = 0;
  const client = async () => {
    while (performance.now() - startedMs < 3_000)
      if ((await send(url, load, served)) === 'served') served += 1;
  };
  await Promise.all(Array.from({ length: load.clients }, client));
  return (1_000 * served) / (performance.now() - startedMs);
}

async function offer(url: string, load: Load, rate: number) {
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
    while (calls.length < due) calls.push(send(url, load, calls.length).then(count));
    await sleep(2);
  }
  await Promise.all(calls);
  const perSecond = (outcome: Outcome) => Math.round(counts[outcome] / (seconds / 2));
  for (let sentMs = 0; performance.now() - sentMs > 500 && sentMs < endedMs + 60_000; ) {
    sentMs = performance.now();
    if ((await send(url, load, 0)) !== 'served') await sleep(501);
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
  await preload(service);
  const rows = [];
  for (const [name, load] of Object.entries(loads)) {
    if (values.only && values.only !== name) continue;
    // The first run compiles the code.
    await capacityOf(service.url, load);
    const capacity = Math.round(await capacityOf(service.url, load));
    for (const factor of factors) {
      rows.push({ name, capacity, factor, ...(await offer(service.url, load, factor * capacity)) });
      await sleep(3_000);
    }
  }
  console.log(service.description);
  console.table(rows);
}

const directory = workDirectory();
const starters = {
  nodes: (at: string) => startNodes(at, resolve(values.checkout)),
  etcd: startEtcd,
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
agent.destroy();
