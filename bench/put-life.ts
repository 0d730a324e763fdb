/**
 * `--ledger`: the rows that a put writes in its whole life.
 *
 * After the puts, the log is cut and the history compacted, so what the puts leave behind is counted, too.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { MemberStatus } from '../src/api/member.ts';
import { callJson, inParallel } from './http.ts';
import { costsBetween, readStatuses } from './ledger.ts';
import { preload } from './preload.ts';
import { type Quorate, startQuorate } from './quorate.ts';
import { keyCount, keyOf, operationPath, randomValue } from './workload.ts';

export interface PutLifeLine {
  readonly bench: 'put life';
  readonly task: string;
  /** Rows for each put, at one member on average. Of the tenant that sleeps: at all members together. */
  readonly atOnce: number;
  /** Null: not measured. */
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

/** Together they are longer than a log may be, so that each cut takes half of the entries before them. */
const fillers = 20;
/** A megabyte in base64. */
const fillerValue = 'xxxx'.repeat(333_333);
/** Each 16th entry may cut the log. */
const entriesAfterFillers = 16 * 6;

const settledMs = 1_500;

export async function measurePutLives(
  directory: string,
  log: (text: string) => void,
): Promise<PutLifeLine[]> {
  // Rows do not depend on time, so everything runs at once.
  const awake = await startQuorate(join(directory, 'awake'), {});
  const sleeper = await startQuorate(join(directory, 'sleeper'), { EVICT_IDLE: 'true' });
  const [ofSleeper, ofTasks] = await Promise.all([
    measureSleeper(sleeper),
    measureTasks(awake, log),
  ]);
  await Promise.all([awake.stop(), sleeper.stop()]);
  return [...ofTasks, ofSleeper];
}

async function measureTasks(quorate: Quorate, log: (text: string) => void): Promise<PutLifeLine[]> {
  await preload(quorate);
  await leaveNothing(quorate);
  const rowsOfRest = await rowsOf(quorate, () => leaveNothing(quorate));
  const lines: PutLifeLine[] = [];
  for (const { name, count, clients, keys } of tasks) {
    log(name);
    // In an order that has nothing to do with that of the keys.
    const put = (n: number) => putKey(quorate, (n * 7_919) % keys);
    const atOnce = await rowsOf(quorate, () => inParallel(count, clients, put));
    const later = await rowsOf(quorate, () => leaveNothing(quorate));
    const members = (await readStatuses(quorate)).length;
    const each = (rows: number) => Number((rows / count / members).toFixed(2));
    const rows = { atOnce: each(atOnce), inAll: each(atOnce + later - rowsOfRest) };
    lines.push({ bench: 'put life', task: name, ...rows });
  }
  return lines;
}

async function measureSleeper(quorate: Quorate): Promise<PutLifeLine> {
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

/** Cuts the log and compacts the history, up to the present. */
async function leaveNothing(quorate: Quorate): Promise<void> {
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

/** At all members together. */
async function rowsOf(quorate: Quorate, work: () => Promise<unknown>): Promise<number> {
  const before = await readStatuses(quorate);
  await work();
  return costsBetween(before, await settled(quorate)).rowsWritten;
}

/** When the members have nothing left to write. */
async function settled(quorate: Quorate): Promise<MemberStatus[]> {
  for (let before = await readStatuses(quorate); ; ) {
    await sleep(settledMs);
    const after = await readStatuses(quorate);
    if (costsBetween(before, after).rowsWritten === 0) return after;
    before = after;
  }
}
