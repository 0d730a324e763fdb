/**
 * The cost ledger: what one operation costs at Cloudflare's prices. It uses the counters that every
 * member keeps (`GET /v1/status`): Durable Object requests, rows read and written, commits and
 * alarms. A fixed number of operations runs between two readings of the counters.
 *
 * The readings themselves are excluded. Status requests are not counted, and the rows of a reading
 * are measured with two consecutive readings and subtracted.
 */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { MemberStatus } from '../../src/common/protocol/member.ts';
import type { Quorate } from '../contenders/quorate.ts';
import { type Operation, operationPath, operations, type Workload } from '../load/workload.ts';
import { cpuMs } from '../support/children.ts';
import { callJson, inParallel } from '../support/http.ts';

interface Unreachable {
  readonly place: number;
  readonly error: string;
}

/** Each figure is the sum over all members, except `rowsWrittenMax`. */
export interface Costs {
  readonly clientRequests: number;
  readonly peerRequests: number;
  readonly birthRequests: number;
  /** The number of watch sockets that were opened. */
  readonly watchRequests: number;
  /** Messages on open sockets. Twenty are billed as one request. */
  readonly watchMessages: number;
  readonly rowsRead: number;
  readonly rowsWritten: number;
  /** The most rows that a single member wrote. */
  readonly rowsWrittenMax: number;
  readonly commits: number;
  readonly alarms: number;
  readonly elections: number;
}

export interface LedgerLine extends Costs {
  readonly bench: 'ledger';
  readonly contender: 'quorate';
  readonly op: Operation | 'put in a crowd' | 'keep-alive';
  readonly clients: number;
  /** The number of operations between the readings. All costs are per operation. */
  readonly count: number;
  /** The slots whose object restarted between the readings, which reset its counters. */
  readonly reloaded: readonly number[];
}

export interface IdleLine {
  readonly bench: 'idle';
  readonly contender: 'quorate';
  readonly seconds: number;
  /** The number of watchers, and of one-hour leases, that exist during the measurement. */
  readonly crowd: number;
  readonly costs: Costs;
  readonly reloaded: readonly number[];
  /**
   * workerd's CPU time and the number of changed data files, both observed from outside the idle
   * service.
   */
  readonly cpuMs: number | null;
  readonly filesChanged: number;
}

const plan = [
  { clients: 1, countMax: 300 },
  { clients: 64, countMax: 3_200 },
];
/** On a slow machine, a burst has fewer operations instead of taking longer. */
const burstMaxMs = 4_000;

/** Time for the last commit index to reach the followers, so that it is charged to its burst. */
const settleMs = 1_000;

export async function measureLedger(quorate: Quorate, workload: Workload): Promise<LedgerLine[]> {
  const lines: LedgerLine[] = [];
  for (const op of operations)
    for (const { clients, countMax } of plan) {
      const bodies = workload.bodies[op];
      const url = quorate.url + operationPath[op];
      const call = (n: number) => callJson(url, bodies[n % bodies.length]);
      lines.push(await measureCalls(quorate, { op, clients, countMax, call }));
    }
  return lines;
}

export interface Calls {
  readonly op: LedgerLine['op'];
  readonly clients: number;
  readonly countMax: number;
  readonly call: (n: number) => Promise<unknown>;
}

export async function measureCalls(
  quorate: Quorate,
  { op, clients, countMax, call }: Calls,
): Promise<LedgerLine> {
  await call(0);
  await sleep(settleMs);
  const first = await readStatuses(quorate);
  const before = await readStatuses(quorate);
  const count = await inParallel(countMax, clients, call, burstMaxMs);
  await sleep(settleMs);
  const after = await readStatuses(quorate);
  const reading = costsBetween(first, before);
  const costs = costsBetween(before, after);
  return {
    bench: 'ledger',
    contender: 'quorate',
    op,
    clients,
    count,
    ...mapCosts(costs, (name, value) => Number(((value - reading[name]) / count).toFixed(3))),
    reloaded: restartedSlots(before, after),
  };
}

export async function measureIdle(quorate: Quorate, seconds: number, crowd = 0): Promise<IdleLine> {
  const first = await readStatuses(quorate);
  const before = await readStatuses(quorate);
  const cpuBefore = cpuMs(quorate.pids);
  const filesBefore = fileTimes(quorate.dataDirectory);
  await sleep(seconds * 1000);
  const cpuAfter = cpuMs(quorate.pids);
  const filesAfter = fileTimes(quorate.dataDirectory);
  const after = await readStatuses(quorate);
  const reading = costsBetween(first, before);
  let filesChanged = 0;
  for (const [path, state] of filesAfter) if (filesBefore.get(path) !== state) filesChanged += 1;
  return {
    bench: 'idle',
    contender: 'quorate',
    seconds,
    crowd,
    costs: mapCosts(costsBetween(before, after), (name, value) => value - reading[name]),
    reloaded: restartedSlots(before, after),
    cpuMs: cpuBefore === null || cpuAfter === null ? null : cpuAfter - cpuBefore,
    filesChanged,
  };
}

export async function readStatuses({ url }: Quorate): Promise<MemberStatus[]> {
  const { members } = await callJson<{ members: (MemberStatus | Unreachable)[] }>(
    `${url}/v1/status`,
  );
  return members.map((member) => {
    if ('counters' in member) return member;
    throw new Error(`member ${member.place} does not answer: ${member.error}`);
  });
}

/**
 * A restarted member counts from 0, so the work of its previous instance since `before` is lost.
 */
export function costsBetween(
  before: readonly MemberStatus[],
  after: readonly MemberStatus[],
): Costs {
  const deltas = after.map((current) => {
    const previous = before.find(({ place }) => place === current.place);
    const costs = costsOf(current);
    if (previous === undefined || previous.boot !== current.boot) return costs;
    const earlier = costsOf(previous);
    return mapCosts(costs, (name, value) => value - earlier[name]);
  });
  const sum = (name: keyof Costs) => deltas.reduce((total, costs) => total + costs[name], 0);
  return {
    ...mapCosts(zeroCosts, sum),
    rowsWrittenMax: Math.max(...deltas.map((costs) => costs.rowsWritten)),
  };
}

function costsOf({ counters }: MemberStatus): Costs {
  return {
    clientRequests: counters.requestsIn.client,
    peerRequests: counters.requestsIn.peer,
    birthRequests: counters.requestsIn.birth,
    watchRequests: counters.requestsIn.watch,
    watchMessages: counters.watchMessages,
    rowsRead: counters.rowsRead,
    rowsWritten: counters.rowsWritten,
    rowsWrittenMax: counters.rowsWritten,
    commits: counters.commits,
    alarms: counters.alarms,
    elections: counters.elections,
  };
}

const zeroCosts: Costs = {
  clientRequests: 0,
  peerRequests: 0,
  birthRequests: 0,
  watchRequests: 0,
  watchMessages: 0,
  rowsRead: 0,
  rowsWritten: 0,
  rowsWrittenMax: 0,
  commits: 0,
  alarms: 0,
  elections: 0,
};

function mapCosts(costs: Costs, change: (name: keyof Costs, value: number) => number): Costs {
  const names = Object.keys(zeroCosts) as (keyof Costs)[];
  return Object.fromEntries(
    names.map((name) => [name, change(name, costs[name])]),
  ) as unknown as Costs;
}

function restartedSlots(before: readonly MemberStatus[], after: readonly MemberStatus[]): number[] {
  const bootBefore = new Map(before.map(({ place, boot }) => [place, boot]));
  return after
    .filter(({ place, boot }) => bootBefore.get(place) !== boot)
    .map(({ place }) => place);
}

/** Returns the size and modification time of every file under the directory. */
function fileTimes(directory: string): Map<string, string> {
  const files = new Map<string, string>();
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue;
    const path = join(entry.parentPath, entry.name);
    const { size, mtimeMs } = statSync(path);
    files.set(path, `${size} ${mtimeMs}`);
  }
  return files;
}
