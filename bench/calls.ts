/**
 * `node bench/calls.ts` measures the server's CPU time for the client's calls and for large reads, beside
 * the nearest equivalent in etcd. Each server has one member. It needs etcd and etcdctl on the PATH.
 *
 *   --keys 100000   stored for the large reads, in a scattered order
 *   --rounds 3      the median counts
 *   --only REGEX    selects rows
 *   --beside DIR    also measures that checkout's server
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { connect } from '../client/index.ts';
import type { Contender } from './contenders/contender.ts';
import { startEtcd } from './contenders/etcd.ts';
import { startQuorate } from './contenders/quorate.ts';
import { valueBytes } from './load/workload.ts';
import { cpuMs, repoRoot, workDirectory } from './support/children.ts';
import { callJson, inParallel } from './support/http.ts';
import { median } from './support/statistics.ts';

const { values } = parseArgs({
  options: {
    keys: { type: 'string', default: '100000' },
    rounds: { type: 'string', default: '3' },
    only: { type: 'string', default: '' },
    beside: { type: 'string' },
  },
});
const keyCount = Number(values.keys);
const clients = 64;
const callsPerRound = 2_000;
/** The client's calls read these keys. */
const hotKeys = 1_000;
const directory = workDirectory();

const value = 'x'.repeat(valueBytes);
const hotKey = (n: number) => `hot/${String(n % hotKeys).padStart(3, '0')}`;
const tenKeys = (n: number) => Array.from({ length: 10 }, (_, at) => hotKey(n + 97 * at));
const prefixOfTen = (n: number) => hotKey(10 * n).slice(0, -1);
const largeKey = (n: number) => `large/${String((n * 7_919) % 10_000_019).padStart(8, '0')}`;

const v3 = (url: string, rpc: string, body: object) =>
  callJson(`${url}/v3/kv/${rpc}`, JSON.stringify(body));
const putOf = (key: string) => ({ key: btoa(key), value: btoa(value) });

type Work = (url: string) => Promise<unknown>;

interface Row {
  readonly name: string;
  /** The number of calls in a round. */
  readonly calls: number;
  readonly quorate: Work;
  readonly etcd: Work;
}

let sequence = 0;

function callRow(
  name: string,
  quorate: (db: ReturnType<typeof connect>, n: number) => Promise<unknown>,
  etcd: (n: number) => [rpc: string, body: object],
): Row {
  const repeat = (call: (n: number) => Promise<unknown>) =>
    inParallel(callsPerRound, clients, () => call(sequence++));
  return {
    name,
    calls: callsPerRound,
    quorate: (url) => {
      const db = connect(url, { once: false });
      return repeat((n) => quorate(db, n));
    },
    etcd: (url) => repeat((n) => v3(url, ...etcd(n))),
  };
}

/** With `lines`, etcdctl must print that many, and is stopped then. */
function etcdctlRow(name: string, args: readonly string[], lines = 0): Row {
  const run: Work = async (url) => {
    const child = spawn('etcdctl', [`--endpoints=${url}`, '--command-timeout=5m', ...args], {
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    let printed = 0;
    child.stdout.on('data', (chunk: Buffer) => {
      printed += chunk.toString('latin1').split('\n').length - 1;
      if (printed === lines) child.kill();
    });
    const [code] = await once(child, 'close');
    if (lines > 0 ? printed !== lines : code !== 0) throw new Error(`${name} failed at ${url}`);
  };
  return { name, calls: 1, quorate: run, etcd: run };
}

const rows = [
  etcdctlRow('A range of all keys', ['get', '--prefix', 'large/'], 2 * keyCount),
  etcdctlRow('A watch that catches up', ['watch', '--prefix', '--rev=1', 'large/'], 3 * keyCount),
  etcdctlRow('A snapshot', ['snapshot', 'save', join(directory, 'snapshot')]),
  callRow(
    '`get`',
    (db, n) => db.get(hotKey(n)),
    (n) => ['range', { key: btoa(hotKey(n)) }],
  ),
  callRow(
    '`getMany` of 10',
    (db, n) => db.getMany(tenKeys(n)),
    (n) => ['txn', { success: tenKeys(n).map((key) => ({ request_range: { key: btoa(key) } })) }],
  ),
  callRow(
    '`list` of 10',
    async (db, n) => {
      for await (const _ of db.list({ prefix: prefixOfTen(n) }));
    },
    (n) => ['range', { key: btoa(prefixOfTen(n)), range_end: btoa(`${prefixOfTen(n)}:`) }],
  ),
  callRow(
    '`put`',
    (db, n) => db.put(hotKey(n), value),
    (n) => ['put', putOf(hotKey(n))],
  ),
  callRow(
    '`increment` (etcd: a put)',
    (db, n) => db.increment(`count/${hotKey(n)}`),
    (n) => ['put', { key: btoa(`count/${hotKey(n)}`), value: btoa('1') }],
  ),
  callRow(
    '`put` with `ifRevision`',
    (db, n) => db.put(`new/${n}`, value, { ifRevision: 0 }),
    (n) => {
      const compare = [{ key: btoa(`new/${n}`), target: 'MOD', mod_revision: 0 }];
      return ['txn', { compare, success: [{ request_put: putOf(`new/${n}`) }] }];
    },
  ),
].filter(({ name }) => new RegExp(values.only).test(name));

function store(url: string, count: number, keyOf: (n: number) => string) {
  return inParallel(count / 100, 4, (page) => {
    const put = (_: unknown, n: number) => ({ request_put: putOf(keyOf(100 * page + n)) });
    return v3(url, 'txn', { success: Array.from({ length: 100 }, put) });
  });
}

async function cpuMsOf(work: Work, { url, pids }: Pick<Contender, 'url' | 'pids'>) {
  const before = cpuMs(pids) ?? Number.NaN;
  await work(url);
  return (cpuMs(pids) ?? Number.NaN) - before;
}

const checkouts = [repoRoot, ...(values.beside ? [resolve(values.beside)] : [])];
const etcd = await startEtcd(directory, 1);
const servers = await Promise.all(
  checkouts.map((checkout, n) => startQuorate(join(directory, `${n}`), { MEMBERS: '1' }, checkout)),
);
try {
  for (const { url } of [etcd, ...servers]) {
    await store(url, hotKeys, hotKey);
    if (rows.some(({ calls }) => calls === 1)) await store(url, keyCount, largeKey);
  }
  const headings = ['Work', 'Quorate', 'etcd', 'Quorate ÷ etcd'];
  if (values.beside) headings.push(`Quorate ÷ ${values.beside}`);
  console.log(`| ${headings.join(' | ')} |\n${'|---'.repeat(headings.length)}|`);
  for (const row of rows) {
    const rounds: [own: number, ...others: number[]][] = [];
    // The first round compiles the code.
    for (let round = 0; round <= Number(values.rounds); round += 1) {
      const times: number[] = [];
      // Only the shared port serves gRPC.
      for (const server of servers)
        times.push(await cpuMsOf(row.quorate, row.calls === 1 ? server.shared : server));
      const [own = 0, ...beside] = times;
      if (round > 0) rounds.push([own, await cpuMsOf(row.etcd, etcd), ...beside]);
    }
    const timeOf = (at: number) => {
      const ms = median(rounds.map((times) => times[at] ?? 0));
      return row.calls === 1
        ? `${ms.toFixed(0)} ms`
        : `${((1_000 * ms) / row.calls).toFixed(0)} µs`;
    };
    const ratios = checkouts.map((_, at) =>
      median(rounds.map(([own, ...others]) => own / (others[at] ?? 0))).toFixed(2),
    );
    console.log(`| ${[row.name, timeOf(0), timeOf(1), ...ratios].join(' | ')} |`);
  }
} finally {
  await Promise.all([etcd, ...servers].map((server) => server.stop()));
}
