/**
 * `npm run example:leader`: starts three workers, and the service if it is not running. Every few
 * seconds it stops the leader, alternating between SIGTERM and SIGKILL, and restarts it. With `--
 * --stall 15`, no worker is stopped, and worker a freezes while it is the leader. See ./service.ts
 * for KV_URL, API_TOKEN and DATA_DIR.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { stopRequest, wasStopRequested } from '../../cli/system/stop-request.ts';
import { type Client, connect } from '../../client/index.ts';
import { exampleService } from './service.ts';

const { values } = parseArgs({ options: { stall: { type: 'string', default: '0' } } });
const names = ['a', 'b', 'c'];
const killEveryMs = 8_000;
const restartAfterMs = 2_000;
const pollEveryMs = 200;
/** How long a worker has to resign after SIGTERM. */
const stopTimeoutMs = 8_000;

const workers = new Map<string, ChildProcess>();

function startWorker(name: string, url: string, stall: string): void {
  const program = join(import.meta.dirname, '..', '..', 'examples', 'leader-worker', 'worker.ts');
  const worker = spawn(
    process.execPath,
    [
      '--import',
      import.meta.resolve('./source-client.ts'),
      program,
      '--name',
      name,
      '--stall',
      stall,
    ],
    // A separate process group keeps Ctrl-C from reaching the worker directly, so that this program
    // can stop the workers before the service.
    {
      env: { ...process.env, KV_URL: url },
      stdio: ['ignore', 'inherit', 'inherit'],
      detached: true,
    },
  );
  workers.set(name, worker);
}

async function stopWorker(worker: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (worker.exitCode !== null || worker.signalCode !== null) return;
  const exited = once(worker, 'exit');
  worker.kill(signal);
  const timer = setTimeout(() => worker.kill('SIGKILL'), stopTimeoutMs);
  await exited;
  clearTimeout(timer);
}

/** Returns the leader's name, or null if there is no leader or the service is unreachable. */
async function leader(db: Client): Promise<string | null> {
  const election = db.elect('locks/example-worker', '');
  return (await election.leader({ timeout: '5s' }).catch(() => null))?.value ?? null;
}

/** The worker that will stall must be the first leader, so the others start later. */
async function untilLeading(name: string, db: Client, signal: AbortSignal): Promise<void> {
  while (!signal.aborted && (await leader(db)) !== name)
    await sleep(pollEveryMs, undefined, { signal });
}

async function stopLeaders(db: Client, url: string, signal: AbortSignal): Promise<void> {
  for (let round = 0; ; round++) {
    const stopSignal = round % 2 === 0 ? 'SIGTERM' : 'SIGKILL';
    await sleep(killEveryMs, undefined, { signal });
    const name = await leader(db);
    const worker = workers.get(name ?? '');
    if (name === null || worker === undefined) continue;
    console.log(`(${stopSignal} to ${name})`);
    await stopWorker(worker, stopSignal);
    await sleep(restartAfterMs, undefined, { signal });
    startWorker(name, url, '0');
  }
}

const stopRequested = stopRequest('example:leader');

async function main(): Promise<void> {
  const stopping = new AbortController();
  void stopRequested.then(() => stopping.abort());
  const { url, stop } = await exampleService();
  try {
    const [first = '', ...others] = names;
    const db = connect(url, { token: process.env.API_TOKEN });
    startWorker(first, url, values.stall);
    await untilLeading(first, db, stopping.signal).catch(() => {});
    if (!stopping.signal.aborted) for (const name of others) startWorker(name, url, '0');
    const leaderLoop =
      values.stall === '0' ? stopLeaders(db, url, stopping.signal).catch(() => {}) : null;
    await stopRequested;
    await leaderLoop;
  } finally {
    await Promise.all([...workers.values()].map((worker) => stopWorker(worker, 'SIGTERM')));
    await stop();
  }
}

try {
  await main();
  process.exit(0);
} catch (error) {
  if (await wasStopRequested(stopRequested)) process.exit(0);
  console.error(error instanceof Error ? error.message : error);
  process.exit(1);
}
