/**
 * `npm run bench:client` measures the throughput of a Node program. It calls three nodes through the built client with
 * its default options, and three etcd processes through the package etcd3. Run `npm run build` first. It needs etcd on
 * the PATH. Each caller sends its next call as soon as it has a response.
 *
 *   --callers 1,16,64,256
 *   --bytes 256     the size of a value
 *   --seconds 2     the length of a turn
 *   --rounds 3      the systems take turns, and the median counts
 */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { Etcd3 } from 'etcd3';
import { startEtcd } from './contenders/etcd.ts';
import { startNodes } from './contenders/nodes.ts';
import { cpuMs, repoRoot, workDirectory } from './support/children.ts';
import { inParallel } from './support/http.ts';
import { median } from './support/statistics.ts';

const { values } = parseArgs({
  options: {
    callers: { type: 'string', default: '1,16,64,256' },
    bytes: { type: 'string', default: '256' },
    seconds: { type: 'string', default: '2' },
    rounds: { type: 'string', default: '3' },
  },
});
const keyCount = 2_000;
const warmUp = { callers: 64, seconds: 3 };
const value = 'v'.repeat(Number(values.bytes));

type Operation = 'get' | 'put';
type System = Record<Operation, (key: string) => Promise<unknown>> & {
  readonly pids: readonly number[];
};

interface Turn {
  /** Calls a second. */
  readonly rate: number;
  /** The CPU time of a call in this process and the servers, in microseconds. */
  readonly cpuUs: number;
}

async function turn(
  system: System,
  operation: Operation,
  { callers, seconds }: typeof warmUp,
): Promise<Turn> {
  const usedMs = () => cpuMs([process.pid, ...system.pids]) ?? Number.NaN;
  const [startMs, usedBeforeMs] = [performance.now(), usedMs()];
  let calls = 0;
  const call = async () => {
    for (; performance.now() < startMs + seconds * 1_000; calls += 1) {
      const result = await system[operation](`keys/${Math.floor(Math.random() * keyCount)}`);
      if (operation === 'get' && result !== value) throw new Error(`a get returned ${result}`);
    }
  };
  await Promise.all(Array.from({ length: callers }, call));
  const rate = (1_000 * calls) / (performance.now() - startMs);
  return { rate, cpuUs: (1_000 * (usedMs() - usedBeforeMs)) / calls };
}

async function printRow(systems: readonly System[], operation: Operation, callers: number) {
  const turns = systems.map((): Turn[] => []);
  for (let round = 0; round < Number(values.rounds); round++)
    for (const [at, system] of systems.entries())
      turns[at]?.push(await turn(system, operation, { callers, seconds: Number(values.seconds) }));
  const mediansOf = (field: keyof Turn) => turns.map((all) => median(all.map((one) => one[field])));
  const [ours = 0, theirs = 0] = mediansOf('rate');
  const whole = (figure: number) => Math.round(figure).toLocaleString('en-US');
  const cells = [whole(ours), whole(theirs), (ours / theirs).toFixed(2)];
  console.log(
    `| ${operation}, ${callers} | ${[...cells, ...mediansOf('cpuUs').map(whole)].join(' | ')} |`,
  );
}

const built = pathToFileURL(join(repoRoot, 'dist/client/index.js'));
const { connect }: typeof import('../client/index.ts') = await import(built.href);
const directory = workDirectory();
const nodes = await startNodes(directory, repoRoot, {}, []);
const etcd = await startEtcd(directory);
const db = connect([...(nodes.urls ?? [])]);
const etcd3 = new Etcd3({ hosts: [...etcd.members] });
const systems: System[] = [
  {
    pids: nodes.pids,
    get: async (key) => (await db.get(key))?.text(),
    put: (key) => db.put(key, value),
  },
  {
    pids: etcd.pids,
    get: (key) => etcd3.get(key).string(),
    put: (key) => etcd3.put(key).value(value).exec(),
  },
];
try {
  await db.put('ready', '', { timeout: '1m' });
  for (const system of systems) {
    await inParallel(keyCount, 50, (n) => system.put(`keys/${n}`));
    for (const operation of ['put', 'get'] as const) await turn(system, operation, warmUp);
  }
  console.log(
    '| Operation, callers | Quorate (calls/s) | etcd (calls/s) | Ratio | Quorate: CPU time (µs) | etcd: CPU time (µs) |',
  );
  console.log('|---|---|---|---|---|---|');
  for (const operation of ['get', 'put'] as const)
    for (const callers of values.callers.split(','))
      await printRow(systems, operation, Number(callers));
} finally {
  etcd3.close();
  await Promise.all([nodes.stop(), etcd.stop()]);
}
