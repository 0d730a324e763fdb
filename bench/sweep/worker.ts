/** The features through `openTenant`, beside a plain Durable Object. The time includes the Worker and all objects. */
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { serveWorker, type WorkerSetup } from '../contenders/worker-service.ts';
import { exactCpuMs, workDirectory } from '../support/children.ts';
import type { Job } from './jobs.ts';
import type { Feature, Scale, Sweep } from './sweep.ts';

interface Row extends Feature {
  readonly job: Job;
  /** The number of calls in a turn. */
  readonly calls: number;
  readonly beforeAll?: Job;
  readonly beforeEach?: Job;
  /** The row shows the elapsed time of the slowest put during the job, instead of CPU time. */
  readonly timesPuts?: true;
}

const usualKeys = 1_000;
const tenant = 'keys in the tenant';
/** Followers apply a write after its response. A turn of few calls waits for that, and for garbage collection. */
const settleMsOf = (calls: number) => (calls < 10 ? 500 : 20);

const onLots = { grows: 'records', beforeAll: 'fillLots' } as const;

const rows: readonly Row[] = [
  { name: 'get', job: 'get', calls: 100, grows: tenant },
  { name: 'getMany of 100', job: 'getMany', calls: 10, grows: 'keys' },
  { name: 'put', job: 'put', calls: 60, grows: tenant },
  { name: 'put, once: false', job: 'putPlain', calls: 60, grows: tenant },
  { name: 'put with a TTL', job: 'putTtl', calls: 40, grows: tenant },
  { name: 'increment', job: 'increment', calls: 40, grows: tenant },
  { name: 'update', job: 'update', calls: 40, grows: tenant },
  { name: 'transaction, 3 reads and 3 writes', job: 'transaction', calls: 30, grows: tenant },
  { name: 'procedure, the same', job: 'procedure', calls: 40, grows: tenant },
  { name: 'schedule and run 20 procedures', job: 'schedule', calls: 1, grows: 'calls' },
  { name: 'withLock around a put', job: 'withLock', calls: 15, grows: tenant },
  { name: 'remember, first call', job: 'rememberMiss', calls: 15, grows: tenant },
  { name: 'remember, later call', job: 'rememberHit', calls: 40, grows: tenant },
  { name: 'list of 1,000', job: 'list', calls: 10, grows: 'keys' },
  {
    name: 'watch, 200 past changes',
    job: 'watch',
    calls: 10,
    grows: 'changes',
    beforeAll: 'fillFeed',
  },
  {
    name: 'changes, the last 200',
    job: 'changes',
    calls: 10,
    grows: 'changes',
    beforeAll: 'fillFeed',
  },
  { name: 'live, window of 20, 10 writes', job: 'live', calls: 2, grows: 'the window' },
  { name: 'put of 100 kB of JSON', job: 'putLarge', calls: 10, grows: 'bytes' },
  {
    name: 'get of 100 kB of JSON',
    job: 'getLarge',
    calls: 10,
    grows: 'bytes',
    beforeAll: 'putLarge',
  },
  {
    name: 'get of 100 kB of bytes',
    job: 'getBlob',
    calls: 10,
    grows: 'bytes',
    beforeAll: 'putBlob',
  },
  {
    name: 'delete of 1,000 keys',
    job: 'deletePrefix',
    calls: 1,
    grows: 'keys',
    beforeEach: 'fillOld',
  },
  { name: '1,000 puts with Promise.all', job: 'putAll', calls: 1, grows: 'puts', isLong: true },
  { name: 'list of 50 of 10,000 records', job: 'listPage', calls: 100, ...onLots },
  { name: 'select, an indexed page of 50 records', job: 'select', calls: 100, ...onLots },
  { name: 'aggregate, 20 sums of all records', job: 'aggregate', calls: 10, ...onLots },
  { name: '30 procedures that select and write one record', job: 'reserve', calls: 10, ...onLots },
  {
    name: 'slowest put (elapsed) beside a scan of all records',
    job: 'aggregate',
    calls: 1,
    timesPuts: true,
    ...onLots,
  },
  {
    name: 'slowest put (elapsed) beside a build of all records',
    job: 'build',
    calls: 1,
    timesPuts: true,
    isLong: true,
    ...onLots,
  },
  { name: 'build a table of all records', job: 'build', calls: 1, isLong: true, ...onLots },
  { name: 'create a tenant, and put', job: 'create', calls: 4 },
];

export async function sweepWorker(sweep: Sweep): Promise<void> {
  const selected = sweep.select(rows);
  if (selected.length === 0) return;
  const plain = await startWorker('plain.worker.ts', { className: 'Plain', binding: 'PLAIN' });
  const ways = [];
  for (const [name, members] of Object.entries({ '1 member': '1', '3 members': '3' })) {
    const vars = { QUORATE_MEMBERS: members };
    const setup = { className: 'RaftNode', binding: 'RAFT_NODE', vars };
    const workers = [];
    for (const builtIn of sweep.options.checkouts)
      workers.push(await startWorker('quorate.worker.ts', { ...setup, builtIn }));
    ways.push({ name: `Worker, ${name}`, workers });
  }
  for (const row of selected)
    await sweep.measure(
      row,
      { name: 'plain object', turn: (scale) => plain.turn(row, scale) },
      ways.map(({ name, workers }) => ({
        name,
        turns: workers.map((worker) => (scale: Scale) => worker.turn(row, scale)),
      })),
    );
  for (const worker of [plain, ...ways.flatMap(({ workers }) => workers)]) await worker.stop();
}

async function startWorker(file: string, setup: WorkerSetup) {
  const directory = mkdtempSync(join(workDirectory(), 'worker-'));
  const { url, child } = await serveWorker(join('..', 'sweep', file), directory, setup);
  const run = async (job: Job, scale: Scale) => {
    const response = await fetch(`${url}/${job}/${usualKeys * scale}`);
    const text = await response.text();
    if (!response.ok) throw new Error(text);
  };
  const prepared = new Set<string>();
  const runOnce = async (job: Job, scale: Scale) => {
    if (!prepared.has(`${job} ${scale}`)) await run(job, scale);
    prepared.add(`${job} ${scale}`);
  };
  const slowestPutMs = async (job: Job, scale: Scale) => {
    let [isDone, slowestMs] = [false, 0];
    const putting = async () => {
      while (!isDone) {
        const sinceMs = performance.now();
        await run('put', scale);
        slowestMs = Math.max(slowestMs, performance.now() - sinceMs);
      }
    };
    await Promise.all([run(job, scale).finally(() => (isDone = true)), putting()]);
    return slowestMs;
  };
  const turn = async (
    { job, calls, grows, beforeAll, beforeEach, timesPuts }: Row,
    scale: Scale,
  ) => {
    const count = grows === tenant ? calls : Math.ceil(calls / scale);
    await runOnce('seed', scale);
    if (beforeAll) await runOnce(beforeAll, scale);
    if (beforeEach) await run(beforeEach, scale);
    // Waking an idle tenant is not part of the feature's cost.
    await run('get', scale);
    await sleep(settleMsOf(calls));
    if (timesPuts) return slowestPutMs(job, scale);
    const beforeMs = exactCpuMs([child.pid]);
    for (let n = 0; n < count; n += 1) await run(job, scale);
    await sleep(settleMsOf(calls));
    return (exactCpuMs([child.pid]) - beforeMs) / count;
  };
  return { turn, stop: () => child.stop() };
}
