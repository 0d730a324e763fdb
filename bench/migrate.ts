/**
 * `npm run bench:migrate`: `quorate migrate` copies an etcd, follows it under a steady rate of puts and through
 * one large delete, and finishes. Needs etcd on the PATH, and `npm run build`.
 *
 *   --keys 100000    in the first snapshot, and in the large delete
 *   --rate 2000      puts per second, each a revision of its own
 *   --seconds 30
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { create, toBinary } from '@bufbuild/protobuf';
import { PutRequestSchema } from '../src/common/gen/rpc_pb.js';
import { startEtcd } from './contenders/etcd.ts';
import { startQuorate } from './contenders/quorate.ts';
import { GrpcConnection, isSuccess } from './load/grpc-connection.ts';
import { Child, cpuMs, workDirectory } from './support/children.ts';
import { median } from './support/statistics.ts';

const { values } = parseArgs({
  options: {
    keys: { type: 'string', default: '100000' },
    rate: { type: 'string', default: '2000' },
    seconds: { type: 'string', default: '30' },
  },
});
const [keys, rate, seconds] = [Number(values.keys), Number(values.rate), Number(values.seconds)];
const value = Buffer.alloc(256, 'x');
const timeoutMs = 600_000;

async function post(url: string, path: string, body: object): Promise<number> {
  const response = await fetch(`${url}/v3/kv/${path}`, {
    method: 'POST',
    body: JSON.stringify(body),
  });
  // A read can time out while a large revision is being applied.
  if (response.status === 503 && path === 'range') return post(url, path, body);
  if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
  return Number(((await response.json()) as { header: { revision: string } }).header.revision);
}

const revisionOf = (url: string) => post(url, 'range', { key: btoa('none') });

async function preload(url: string): Promise<void> {
  for (let from = 0; from < keys; from += 100) {
    const success = Array.from({ length: Math.min(100, keys - from) }, (_, index) => ({
      request_put: { key: btoa(`old/${from + index}`), value: value.toString('base64') },
    }));
    await post(url, 'txn', { success });
  }
}

/**
 * Sends puts on schedule, whether or not earlier ones have returned. Returns the rate that etcd
 * accepted.
 */
async function write(url: string): Promise<number> {
  const connection = await GrpcConnection.open(url);
  const messages = Array.from({ length: 10_000 }, (_, n) => {
    const put = toBinary(
      PutRequestSchema,
      create(PutRequestSchema, { key: Buffer.from(`new/${n}`), value }),
    );
    const prefix = Buffer.alloc(5);
    prefix.writeUInt32BE(put.length, 1);
    return Buffer.concat([prefix, put]);
  });
  const startedAt = performance.now();
  const count = { sent: 0, answered: 0, taken: 0 };
  while (count.answered < rate * seconds) {
    const due = rate * Math.min(seconds, (performance.now() - startedAt) / 1_000);
    // etcd rejects puts while more than 5,000 wait to be applied.
    for (; count.sent < due && count.sent - count.answered < 2_000; count.sent += 1)
      connection.call(
        '/etcdserverpb.KV/Put',
        messages[count.sent % messages.length] as Buffer,
        (response) => {
          count.answered += 1;
          if (isSuccess(response)) count.taken += 1;
        },
      );
    await sleep(5);
  }
  connection.close();
  return (1_000 * count.taken) / (performance.now() - startedAt);
}

async function timed(label: string, work: () => Promise<unknown>): Promise<void> {
  const startedAt = performance.now();
  await work();
  console.log(`| ${label} | ${((performance.now() - startedAt) / 1_000).toFixed(1)} s |`);
}

const directory = workDirectory();
const etcd = await startEtcd(join(directory, 'etcd'), 1);
const quorate = await startQuorate(join(directory, 'quorate'));
const migrate = (...more: string[]) =>
  new Child('migrate', process.execPath, [
    'dist/quorate.js',
    'migrate',
    '--from',
    etcd.url,
    '--server',
    quorate.url,
    ...more,
  ]);
await preload(etcd.url);

console.log('| Measurement | Result |\n|---|---|');
const follower = migrate();
const printed = (child: Child, text: string) =>
  child.until(text, timeoutMs, () => child.output.includes(text) || null);
const caughtUp = async () => {
  const revision = await revisionOf(etcd.url);
  await follower.until(
    'catching up',
    timeoutMs,
    async () => (await revisionOf(quorate.url)) >= revision || null,
  );
};
await timed(`Copy ${keys} keys`, () => printed(follower, 'following'));

const processes = { 'the command': [follower.pid], 'three members': quorate.pids };
const cpuBefore = Object.values(processes).map((pids) => cpuMs(pids) ?? 0);
const lags: number[] = [];
const sampler = setInterval(async () => {
  const copied = await revisionOf(quorate.url);
  lags.push((await revisionOf(etcd.url)) - copied);
}, 500);
console.log(`| Puts that etcd took | ${Math.round(await write(etcd.url))} per second |`);
clearInterval(sampler);
await timed('Catch up after the last put', caughtUp);
console.log(
  `| Lag, median and maximum | ${Math.round(median(lags))} and ${Math.max(...lags)} revisions |`,
);
for (const [index, [name, pids]] of Object.entries(processes).entries()) {
  const share = ((cpuMs(pids) ?? 0) - (cpuBefore[index] as number)) / (10 * seconds);
  console.log(`| CPU time of ${name} | ${Math.round(share)}% of a core |`);
}

await post(etcd.url, 'deleterange', { key: btoa('old/'), range_end: btoa('old0') });
await timed(`Follow a delete of ${keys} keys`, caughtUp);
await preload(etcd.url);
await caughtUp();
await timed(`\`--finish\` with about ${keys} keys`, () =>
  printed(migrate('--finish'), 'open for writes'),
);
await Promise.all([follower.stop(), etcd.stop(), quorate.stop()]);
