/**
 * `node bench/slow-disks.ts`: sends puts at a fixed rate to three nodes whose syncs are delayed, and to etcd. It needs
 * `etcd`, and `strace` with the permission to attach to a process. A preloaded library would not reach etcd's system calls.
 *
 *   --seconds 30    of each measurement, which begins after the delay has lasted ten seconds
 *   --rate 20       puts a second
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import type { Service } from './contenders/contender.ts';
import { startEtcd } from './contenders/etcd.ts';
import { startNodes } from './contenders/nodes.ts';
import { createWorkload } from './load/workload.ts';
import { openLoop } from './measurements/open-loop.ts';
import { Child, repoRoot, workDirectory } from './support/children.ts';
import { percentile } from './support/statistics.ts';

const { values } = parseArgs({
  options: { seconds: { type: 'string', default: '30' }, rate: { type: 'string', default: '20' } },
});
const settleSeconds = 10;
const delays = [
  { disks: 'all', ms: 0 },
  { disks: 'leader', ms: 150 },
  { disks: 'all', ms: 100 },
  { disks: 'all', ms: 500 },
  { disks: 'all', ms: 1_000 },
];
const directory = workDirectory();
const pace = {
  workload: createWorkload(directory),
  perSecond: Number(values.rate),
  isRandom: true,
};

async function delaySyncs(pids: readonly number[], ms: number): Promise<Child> {
  const strace = new Child('strace', 'strace', [
    ...['-f', '-o', '/dev/null', '-p', pids.join(), '-e', 'trace=fsync,fdatasync'],
    ...['-e', `inject=fsync,fdatasync:delay_exit=${Math.max(1, 1_000 * ms)}`],
  ]);
  const isAttached = (pid: number) => strace.output.includes(`Process ${pid} attached`);
  await strace.until('attachment', 10_000, () => pids.every(isAttached) || null);
  return strace;
}

async function leaderPidsOf({ url, pids }: Service): Promise<number[]> {
  const status = (await (await fetch(`${url}/v1/status`)).json()) as {
    members: { role?: string; region?: string }[];
  };
  const index = 'abc'.indexOf(status.members.find(({ role }) => role === 'leader')?.region ?? '?');
  if (index < 0) throw new Error(`the nodes have no leader: ${JSON.stringify(status)}`);
  const perNode = pids.length / 3;
  return pids.slice(index * perNode, (index + 1) * perNode);
}

async function measure(
  name: 'Quorate' | 'etcd',
  service: Service,
  leader: () => Promise<number[]>,
) {
  const put = (seconds: number) => openLoop([service.url], 'put', { ...pace, seconds });
  const rows = [];
  await put(settleSeconds);
  for (const { disks, ms } of delays) {
    const strace = await delaySyncs(disks === 'all' ? service.pids : await leader(), ms);
    await put(settleSeconds);
    const { timesMs, errors } = await put(Number(values.seconds));
    await strace.stop();
    const [p50, p99] = [50, 99].map((percent) => Math.round(percentile(timesMs, percent)));
    const served = `${timesMs.length - errors} of ${timesMs.length}`;
    rows.push({ name, disks, 'delay (ms)': ms, served, 'p50 (ms)': p50, 'p99 (ms)': p99 });
  }
  await service.stop();
  return rows;
}

for (const name of ['nodes', 'etcd']) mkdirSync(join(directory, name));
const etcd = await startEtcd(join(directory, 'etcd'));
const nodes = await startNodes(join(directory, 'nodes'), repoRoot);
// Both mostly wait for their disks, so they can share the machine.
const results = await Promise.all([
  measure('Quorate', nodes, () => leaderPidsOf(nodes)),
  measure('etcd', etcd, async () => [etcd.leaderPid]),
]);
console.table(results.flat());
