/**
 * A worker that does its job only while it is the elected leader. Start as many as you like.
 *
 *   node examples/leader-worker/worker.ts --name a [--stall 15] [--ttl 5] [--election locks/example-worker]
 *
 *   --stall  freezes the process once for this many seconds, right before it sends a write
 *   KV_URL, API_TOKEN: the URL of the service, and its token
 *
 * The job is to increment a counter. The client renews the lease, and ends the term before the lease can
 * expire. Writes are fenced, so the service rejects a late write from a leader that was paused.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { type ClientEvent, connect, type Duration, type Lock } from 'quorate/client';

export interface Report {
  readonly count: number;
  readonly by: string;
  /** The leader's fencing token. It never decreases in the key's history. */
  readonly token: number;
}

const { values } = parseArgs({
  options: {
    name: { type: 'string', default: `worker-${process.pid}` },
    election: { type: 'string', default: 'locks/example-worker' },
    ttl: { type: 'string', default: '5' },
    stall: { type: 'string', default: '0' },
  },
});
const { name } = values;
let stallSeconds = Number(values.stall);
const roundMs = 1_000;
/** The round of its term in which the worker stalls. */
const stalledRound = 3;

const stopping = new AbortController();
const { signal } = stopping;
for (const signalName of ['SIGTERM', 'SIGINT'] as const)
  process.on(signalName, () => stopping.abort());

const db = connect(process.env.KV_URL || 'http://127.0.0.1:2379', {
  token: process.env.API_TOKEN,
  onEvent: logLateRenewal,
});

for await (const term of db.elect(values.election, name, {
  ttl: `${values.ttl}s` as Duration,
  signal,
})) {
  log(`leads, token ${term.token}`);
  await work(term);
  log(signal.aborted ? 'resigns' : 'stops, because its lease may have expired');
}

async function work(term: Lock): Promise<void> {
  for (let round = 1; !term.signal.aborted; round++) {
    try {
      const report = await term.update<Report>('example/report', (last) => {
        if (round === stalledRound) stallOnce();
        return { count: (last?.count ?? 0) + 1, by: name, token: term.token };
      });
      log(`writes ${report?.count}`);
    } catch (error) {
      log(`failed to write: ${error instanceof Error ? error.message : error}`);
    }
    await sleep(roundMs, undefined, { signal: term.signal }).catch(() => {});
  }
}

/** Blocks the whole process, including timers and lease renewals. */
function stallOnce(): void {
  if (stallSeconds === 0) return;
  log(`stalls for ${stallSeconds} s`);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, stallSeconds * 1_000);
  stallSeconds = 0;
  log('resumes and sends its write anyway');
}

function logLateRenewal(event: ClientEvent): void {
  if (event.type === 'lease' && event.state === 'late')
    log(`failed to renew its lease: ${event.error?.message}`);
}

function log(text: string): void {
  console.log(`${name} ${text}`);
}
