/** Runs what `npm start` runs. The caller must stop the server. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const startTimeoutMs = 60_000;

export function spawnDevServer(
  variables: Readonly<Record<string, string>>,
  cwd = join(import.meta.dirname, '..', '..'),
) {
  const child = spawn(process.execPath, [join('scripts', 'dev.ts')], {
    cwd,
    env: { ...process.env, ...variables },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const exited = once(child, 'exit');
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => {
      output += String(chunk);
    });
  const listening = async () => {
    const deadline = Date.now() + startTimeoutMs;
    for (;;) {
      const url = /Quorate is listening on (http:\S+?)\. Try:/.exec(output)?.[1];
      if (url !== undefined) return url;
      const failed = output.includes('Build failed') || child.exitCode !== null;
      if (failed || Date.now() > deadline) throw new Error(output);
      await sleep(50);
    }
  };
  return {
    child,
    /** Resolves to the URL that the server logs as listening. */
    url: listening(),
    output: () => output,
    /** The token that the server has printed, or an empty string. */
    token: () => /Bearer (\w+)/.exec(output)?.[1] ?? '',
    async stop(signal: NodeJS.Signals = 'SIGTERM') {
      child.kill(signal);
      await exited;
    },
  };
}
