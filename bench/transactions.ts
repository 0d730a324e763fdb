/**
 * `node bench/transactions.ts [--rounds 5] [--seconds 3]`: transfers with `db.transaction`, among 1,000 accounts and
 * into one busy account. etcd gets the same requests from the same client, translated for its JSON gateway.
 * The services take turns, so other load on the machine slows both.
 */
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Pool } from 'undici';
import { type Client, connect, type Transaction } from '../client/index.ts';
import type { Service } from './contenders/contender.ts';
import { startEtcd } from './contenders/etcd.ts';
import { startQuorate } from './contenders/quorate.ts';
import { workDirectory } from './support/children.ts';
import { median } from './support/statistics.ts';

const { values: options } = parseArgs({
  options: { rounds: { type: 'string', default: '5' }, seconds: { type: 'string', default: '3' } },
});
const clientCounts = [1, 8, 32];
const accounts = Array.from({ length: 1_000 }, (_, n) => `accounts/${n}`);
const [busyAccount = ''] = accounts;

type Post = (path: string, body: string, headers?: Record<string, string>) => Promise<string>;

function poster({ url }: Service): Post {
  const pool = new Pool(url, { connections: Math.max(...clientCounts) });
  return async (path, body, headers = {}) => {
    const response = await pool.request({ method: 'POST', path, body, headers });
    const text = await response.body.text();
    if (response.statusCode >= 300) throw new Error(`${path}: ${response.statusCode} ${text}`);
    return text;
  };
}

function clientOf(
  send: (body: string, headers: Record<string, string>) => Promise<string>,
): Client {
  const fetch = async (_: string, init: object = {}) => {
    const { body, headers } = init as { body: string; headers: Record<string, string> };
    return new Response(await send(body, headers));
  };
  return connect({ fetch }, { timeout: '5m', once: false });
}

type Part = Readonly<Record<'type' | 'key' | 'value' | 'start' | 'end' | 'revision', string>>;
type EtcdKv = Readonly<Record<'key' | 'value' | 'mod_revision', string>>;

/** Translates only what a transfer sends: gets, puts, comparisons of keys, and the lists of a failed commit. */
async function sendToEtcd(post: Post, body: string): Promise<string> {
  const txn = JSON.parse(body) as { compare?: Part[]; then: Part[]; else?: Part[] };
  const operation = ({ type, key, value, start, end, revision }: Part) => {
    if (type === 'put') return { request_put: { key: btoa(key), value: btoa(value) } };
    if (type === 'get') return { request_range: { key: btoa(key), revision } };
    return { request_range: { key: btoa(start), range_end: btoa(end), keys_only: true } };
  };
  const request = {
    compare: txn.compare?.map(({ key, value }) => ({
      key: btoa(key),
      target: 'MOD',
      mod_revision: value,
    })),
    success: txn.then.map(operation),
    failure: txn.else?.map(operation),
  };
  const {
    header,
    succeeded = false,
    responses,
  } = JSON.parse(await post('/v3/kv/txn', JSON.stringify(request)));
  const results = (succeeded ? txn.then : (txn.else ?? [])).map(({ type }, at) => {
    const items = (responses[at].response_range?.kvs ?? []).map((kv: EtcdKv) => ({
      key: atob(kv.key),
      value: atob(kv.value ?? ''),
      mod_revision: Number(kv.mod_revision),
      lease: null,
    }));
    return { type, items, item: items[0] };
  });
  return JSON.stringify({
    succeeded,
    revision: Number(header.revision),
    results,
    tenant_id: 'etcd',
  });
}

type Transfer = (tx: Transaction, from: string, to: string) => unknown;

const readAndWrite: Transfer = async (tx, from, to) => {
  const [source, target] = await tx.getMany([from, to]);
  tx.put(from, Number(source?.text()) - 1);
  tx.put(to, Number(target?.text()) + 1);
};

const incrementTarget: Transfer = async (tx, from, to) => {
  tx.put(from, Number((await tx.get(from))?.text()) - 1);
  tx.increment(to);
};

/** Commits that end after the round count only toward the attempts per commit. */
async function measure(db: Client, transfer: Transfer, isBusy: boolean, clients: number) {
  const seconds = Number(options.seconds);
  const endMs = performance.now() + seconds * 1_000;
  let [attempts, commits, commitsInTime] = [0, 0, 0];
  const anyAccount = () => accounts[Math.floor(Math.random() * accounts.length)] as string;
  const run = async () => {
    while (performance.now() < endMs) {
      const [from, to] = [anyAccount(), isBusy ? busyAccount : anyAccount()];
      if (from === to) continue;
      await db.transaction((tx) => {
        attempts += 1;
        return transfer(tx, from, to);
      });
      commits += 1;
      if (performance.now() < endMs) commitsInTime += 1;
    }
  };
  await Promise.all(Array.from({ length: clients }, run));
  return { perSecond: commitsInTime / seconds, attempts: attempts / commits };
}
type Sample = Awaited<ReturnType<typeof measure>>;

async function compare(quorate: Client, etcd: Client): Promise<void> {
  for (const db of [quorate, etcd]) {
    for (let at = 0; at < accounts.length; at += 100)
      await db.transaction((tx) => accounts.slice(at, at + 100).map((key) => tx.put(key, 0)));
    for (let warmUp = 0; warmUp < 2; warmUp++) await measure(db, readAndWrite, false, 32);
  }
  console.log(
    '| Transfers | Clients | Commits/s | Attempts per commit | etcd: commits/s | etcd: attempts | Quorate ÷ etcd |',
  );
  console.log(`|${'---|'.repeat(7)}`);
  for (const [name, transfer, isBusy] of [
    ['Among 1,000 accounts', readAndWrite, false],
    ['Into one busy account', readAndWrite, true],
    ['The same with `tx.increment`', incrementTarget, true],
  ] as const)
    for (const clients of clientCounts) {
      const [own, other]: [Sample[], Sample[]] = [[], []];
      for (let round = 0; round < Number(options.rounds); round++) {
        own.push(await measure(quorate, transfer, isBusy, clients));
        // etcd has no increment.
        if (transfer === readAndWrite) other.push(await measure(etcd, transfer, isBusy, clients));
      }
      const cell = (figures: number[], digits: number) =>
        figures.length > 0 ? median(figures).toFixed(digits) : '';
      const cells = [own, other].flatMap((samples) => [
        cell(
          samples.map(({ perSecond }) => perSecond),
          0,
        ),
        cell(
          samples.map(({ attempts }) => attempts),
          2,
        ),
      ]);
      const ratios = other.map(({ perSecond }, round) => Number(own[round]?.perSecond) / perSecond);
      console.log(`| ${[name, clients, ...cells, cell(ratios, 2)].join(' | ')} |`);
    }
  for (const db of [quorate, etcd]) {
    const items = await db.transaction((tx) => tx.getMany(accounts));
    const total = items.reduce((sum, item) => sum + Number(item?.text()), 0);
    if (total !== 0) throw new Error(`the balances add up to ${total} instead of 0`);
  }
}

const quorate = await startQuorate(join(workDirectory(), 'quorate'));
try {
  const etcd = await startEtcd(join(workDirectory(), 'etcd'));
  console.log(`${quorate.description}\n${etcd.description}\n`);
  const [toQuorate, toEtcd] = [poster(quorate), poster(etcd)];
  await compare(
    clientOf((body, headers) => toQuorate('/v1/txn', body, headers)),
    clientOf((body) => sendToEtcd(toEtcd, body)),
  ).finally(() => etcd.stop());
} finally {
  await quorate.stop();
}
// Open connections would keep the process alive for several seconds.
process.exit(0);
