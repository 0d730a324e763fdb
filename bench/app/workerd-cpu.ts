/**
 * Measures the CPU time that workerd takes for a call, in the Worker and all objects together. It needs Linux, and a
 * process of its own, because the emulation replaces the clock.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { build } from 'esbuild';
import { readCompatibility, workerBuild } from '../../scripts/build-worker.ts';
import { freePort } from '../../test/support/free-port.ts';
import { configText } from '../contenders/worker-service.ts';
import { workerdPath } from '../contenders/workerd.ts';
import { Child, cpuMs } from '../support/children.ts';

export interface Worker {
  readonly file: string;
  readonly className: string;
  readonly binding: string;
}

export interface Meter {
  /** Returns the mean CPU time of these requests, which are sent one after another. */
  oneByOne(paths: readonly string[]): Promise<number>;
  atOnce(paths: readonly string[]): Promise<number>;
}

/** The Worker must respond to `readyPath`, and start the response to a failed call with "Failed". */
export async function withWorkerd<T>(
  worker: Worker,
  readyPath: string,
  work: (meter: Meter) => Promise<T>,
): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-bench-'));
  const entryPoints = [join(import.meta.dirname, worker.file)];
  await build({ ...workerBuild, entryPoints, outfile: join(directory, 'worker.js'), write: true });
  const [port, data, config] = [
    await freePort(),
    join(directory, 'data'),
    join(directory, 'config'),
  ];
  mkdirSync(data);
  writeFileSync(config, configText(port, data, await readCompatibility(), worker));
  const child = new Child('workerd', workerdPath, ['serve', config]);
  const send = async (path: string) => {
    const response = await fetch(`http://127.0.0.1:${port}${path}`);
    const text = await response.text();
    if (!response.ok || text.startsWith('Failed')) throw new Error(`${path} has failed: ${text}`);
    return text;
  };
  const mean = async (count: number, sendAll: () => Promise<unknown>) => {
    const before = cpuMs([child.pid]) ?? Number.NaN;
    await sendAll();
    return ((cpuMs([child.pid]) ?? Number.NaN) - before) / count;
  };
  try {
    await child.until('answer', 20_000, () => send(readyPath).catch(() => null));
    return await work({
      oneByOne: (paths) =>
        mean(paths.length, async () => {
          for (const path of paths) await send(path);
        }),
      atOnce: (paths) => mean(paths.length, () => Promise.all(paths.map(send))),
    });
  } finally {
    await child.stop();
    rmSync(directory, { recursive: true, force: true });
  }
}

export function printTimes(name: string, times: readonly number[]): void {
  console.log(`| ${name} | ${times.map((ms) => `${ms.toFixed(1)} ms`).join(' | ')} |`);
}
