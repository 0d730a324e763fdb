import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { Cloud } from './cloud.ts';

/** Returns the emulated time, this process's CPU time, and the growth of its live heap, sampled at least every ten seconds. */
export async function measure({ world }: Cloud, work: () => Promise<unknown>): Promise<string[]> {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const cpuMs = () => process.cpuUsage().user / 1_000;
  const heaps: number[] = [];
  let startCpuMs = cpuMs();
  const sample = (nextMs: number) => {
    const before = cpuMs();
    collect();
    heaps.push(process.memoryUsage().heapUsed);
    startCpuMs += cpuMs() - before;
    timer = world.schedule(nextMs, () => sample(Math.min(2 * nextMs, 10_000)));
  };
  let timer = world.schedule(0, () => sample(500));
  const startMs = world.now;
  await work();
  timer.cancelled = true;
  const seconds = (ms: number) => `${(ms / 1_000).toFixed(1)} s`;
  const megabytes = Math.round((Math.max(...heaps) - (heaps[0] ?? 0)) / 1e6);
  return [seconds(world.now - startMs), seconds(cpuMs() - startCpuMs), `${megabytes} MB`];
}
