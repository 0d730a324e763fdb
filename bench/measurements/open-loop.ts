/**
 * An open loop: requests are sent at a fixed rate, whether or not earlier ones have completed.
 * Latency counts from the time a request was due, so a stall is charged to every request that it
 * delays.
 */
import { Agent, request } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Contender, type ContenderName, protocolOf } from '../contenders/contender.ts';
import { type Operation, operationPath, operations, type Workload } from '../load/workload.ts';
import { percentile } from '../support/statistics.ts';

export interface OpenLoopLine {
  readonly bench: 'open-loop';
  readonly contender: ContenderName;
  /** Undefined for this checkout. */
  readonly checkout?: string | undefined;
  readonly op: Operation;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly errors: number;
}

export interface Pace {
  readonly workload: Pick<Workload, 'bodies'>;
  readonly perSecond: number;
  readonly seconds: number;
  /**
   * Sends each request at a random time within its interval. At a fixed rate, all requests might
   * coincide with the service's periodic work, or all miss it.
   */
  readonly isRandom?: boolean;
}

export interface OpenLoopTask extends Pace {
  readonly contenders: readonly (Pick<Contender, 'name' | 'url' | 'urls'> &
    Pick<OpenLoopLine, 'checkout'>)[];
  readonly log: (text: string) => void;
}

/** More connections than are ever needed while a contender keeps up. */
const connectionsMax = 512;
const timeoutMs = 10_000;

export async function measureOpenLoop(task: OpenLoopTask): Promise<OpenLoopLine[]> {
  const lines: OpenLoopLine[] = [];
  for (const op of operations) {
    for (const contender of task.contenders) {
      if (protocolOf[contender.name] !== 'json') continue;
      const { timesMs, errors } = await openLoop(contender.urls ?? [contender.url], op, task);
      const [p50Ms, p99Ms] = [50, 99].map((percent) => {
        return Number(percentile(timesMs, percent).toFixed(2));
      }) as [number, number];
      const { perSecond } = task;
      const labels = { contender: contender.name, checkout: contender.checkout, op, perSecond };
      lines.push({ bench: 'open-loop', ...labels, p50Ms, p99Ms, errors });
      task.log(`open loop: ${contender.name} ${op} at ${perSecond}/s: p99 ${p99Ms} ms`);
    }
  }
  return lines;
}

/** The requests go to each of `urls` in turn. */
export async function openLoop(
  urls: readonly string[],
  op: Operation,
  { workload, perSecond, seconds, isRandom = false }: Pace,
): Promise<{ timesMs: number[]; errors: number }> {
  const agent = new Agent({ keepAlive: true, maxSockets: connectionsMax });
  const bodies = workload.bodies[op];
  const timesMs: number[] = [];
  const calls: Promise<void>[] = [];
  let errors = 0;
  const begin = performance.now();
  const count = perSecond * seconds;
  while (calls.length < count) {
    const intervals = calls.length + (isRandom ? Math.random() : 0);
    const due = begin + (intervals * 1000) / perSecond;
    const early = due - performance.now();
    if (early > 0) await sleep(early);
    const body = bodies[Math.floor(Math.random() * bodies.length)] as string;
    const call = post(agent, urls[calls.length % urls.length] + operationPath[op], body).then(
      (isOk) => {
        timesMs.push(performance.now() - due);
        if (!isOk) errors += 1;
      },
    );
    calls.push(call);
  }
  await Promise.all(calls);
  agent.destroy();
  return { timesMs, errors };
}

/** Returns true if the response has status 200. */
function post(agent: Agent, url: string, body: string): Promise<boolean> {
  return new Promise((resolve) => {
    const headers = { 'content-type': 'application/json', 'content-length': body.length };
    const call = request(
      url,
      { agent, method: 'POST', headers, timeout: timeoutMs },
      (response) => {
        response.on('end', () => resolve(response.statusCode === 200));
        response.on('error', () => resolve(false));
        response.resume();
      },
    );
    call.on('timeout', () => call.destroy());
    call.on('error', () => resolve(false));
    call.end(body);
  });
}
