/**
 * `--ledger` measures the rows that a put writes over its lifetime.
 *
 * After the puts, the log and the history are compacted, so the cleanup work is counted too.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { MemberStatus } from '../../src/common/protocol/member.ts';
import { preload } from '../contenders/preload.ts';
import { type Quorate, startQuorate } from '../contenders/quorate.ts';
import { keyCount, keyOf, operationPath, randomValue } from '../load/workload.ts';
import { callJson, inParallel } from '../support/http.ts';
import { costsBetween, readStatuses } from './ledger.ts';

export interface PutLifetimeLine {
  readonly bench: 'put life';
  readonly task: string;
  /** Rows per put, averaged over the members. For the evicted tenant, the sum over all members. */
  readonly atOnce: number;
  /** Null if it was not measured. */
  readonly inAll: number | null;
}

const tasks = [
  { name: 'lone puts, 10 keys', count: 2_048, clients: 1, keys: 10 },
  { name: 'lone puts, 10,000 keys', count: 2_048, clients: 1, keys: keyCount },
  { name: '64 clients, 10,000 keys', count: 10_000, clients: 64, keys: keyCount },
] as const;

/** An object is evicted after 10 s without a request. */
const sleepMs = 12_000;
const writesAfterSleep = 3;

/**
 * Together the filler entries exceed the log's size limit, so each log compaction removes half of
 * the entries before them.
 */
const fillers = 20;
/** A megabyte in base64. */
const fillerValue = 'xxxx'.repeat(333_333);
/** Every 16th entry may trigger a log compaction. */
const entriesAfterFillers = 16 * 6;

const settledMs = 1_500;

export async function measurePutLifetimes(
  directory: string,
  log: (text: string) => void,
): Promise<PutLifetimeLine[]> {
  // Row counts don't depend on timing, so both measurements run concurrently.
  const awake = await startQuorate(join(directory, 'awake'), {});
  const sleeper = await startQuorate(join(directory, 'sleeper'), { EVICT_IDLE: 'true' });
  const [sleeperLine, taskLines] = await Promise.all([
    measureSleeper(sleeper),
    measureTasks(awake, log),
  ]);
  await Promise.all([awake.stop(), sleeper.stop()]);
  return [...taskLines, sleeperLine];
}

async function measureTasks(
  quorate: Quorate,
  log: (text: string) => void,
): Promise<PutLifetimeLine[]> {
  await preload(quorate);
  await compactAll(quorate);
  const baselineRows = await rowsWrittenBy(quorate, () => compactAll(quorate));
  const lines: PutLifetimeLine[] = [];
  for (const { name, count, clients, keys } of tasks) {
    log(name);
    // The keys are written in scattered order.
    const put = (n: number) => putKey(quorate, (n * 7_919) % keys);
    const atOnce = await rowsWrittenBy(quorate, () => inParallel(count, clients, put));
    const later = await rowsWrittenBy(quorate, () => compactAll(quorate));
    const members = (await readStatuses(quorate)).length;
    const perPut = (rows: number) => Number((rows / count / members).toFixed(2));
    const rows = { atOnce: perPut(atOnce), inAll: perPut(atOnce + later - baselineRows) };
    lines.push({ bench: 'put life', task: name, ...rows });
  }
  return lines;
}

async function measureSleeper(quorate: Quorate): Promise<PutLifetimeLine> {
  await putKey(quorate, 0);
  let before = await settled(quorate);
  let rows = 0;
  for (let n = 0; n < writesAfterSleep; n += 1) {
    await sleep(sleepMs);
    await putKey(quorate, 0);
    const after = await settled(quorate);
    rows += costsBetween(before, after).rowsWritten;
    before = after;
  }
  const task = 'a put after a sleep, all members together';
  return { bench: 'put life', task, atOnce: rows / writesAfterSleep, inAll: null };
}

/** Compacts the log and the history up to the current revision. */
async function compactAll(quorate: Quorate): Promise<void> {
  await inParallel(fillers, 1, () => putKey(quorate, 0, fillerValue));
  await inParallel(entriesAfterFillers, 1, () => putKey(quorate, 0));
  const { revision } = (await putKey(quorate, 0)).header;
  const body = JSON.stringify({ revision, physical: true });
  await callJson(`${quorate.url}/v3/kv/compaction`, body);
}

function putKey({ url }: Quorate, n: number, value = randomValue()) {
  const body = JSON.stringify({ key: keyOf(n), value });
  return callJson<{ header: { revision: string } }>(url + operationPath.put, body);
}

/** Returns the rows that all members together wrote because of `work`. */
async function rowsWrittenBy(quorate: Quorate, work: () => Promise<unknown>): Promise<number> {
  const before = await readStatuses(quorate);
  await work();
  return costsBetween(before, await settled(quorate)).rowsWritten;
}

/** Waits until the members have stopped writing, and returns their statuses. */
async function settled(quorate: Quorate): Promise<MemberStatus[]> {
  for (let before = await readStatuses(quorate); ;) {
    await sleep(settledMs);
    const after = await readStatuses(quorate);
    if (costsBetween(before, after).rowsWritten === 0) return after;
    before = after;
  }
}
