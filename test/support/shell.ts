/** One Bash session that runs the commands of a manual page step by step, as a reader would. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { spawnGuard } from '../../self-hosted/node/serving/guard.ts';

const root = join(import.meta.dirname, '..', '..');
const stepWithinMs = 240_000;

/** `quorate` from the sources. `exec` keeps the process ID that `$!` reports. */
const quorate = `#!/bin/sh
if [ "$1" = serve ]; then shift; exec "${process.execPath}" "${root}/scripts/serve.ts" "$@"; fi
exec "${process.execPath}" "${root}/test/support/quorate.ts" "$@"
`;

export interface StepResult {
  /** How many commands failed. */
  readonly failures: number;
  readonly output: string;
}

/** The `sh` code blocks of a Markdown text, including those in lists. */
export function shellBlocks(markdown: string): string[] {
  return [...markdown.matchAll(/^( *)```sh\n(.*?)^\1```/gms)].map(([, indent = '', block = '']) =>
    block.replaceAll(new RegExp(`^${indent}`, 'gm'), ''),
  );
}

export class Shell {
  readonly directory = mkdtempSync(join(tmpdir(), 'quorate-shell-'));
  private readonly bash: ChildProcessWithoutNullStreams;
  private readonly dismissGuard: () => void;
  private output = '';

  constructor() {
    const bin = join(this.directory, '.bin');
    mkdirSync(bin);
    writeFileSync(join(bin, 'quorate'), quorate, { mode: 0o755 });
    const env = { PATH: `${bin}:${process.env.PATH}`, HOME: this.directory };
    this.bash = spawn('bash', { cwd: this.directory, env, detached: true });
    this.dismissGuard = spawnGuard(-(this.bash.pid as number));
    this.bash.stdout.on('data', (chunk) => {
      this.output += String(chunk);
    });
    this.bash.stdin.write("exec 2>&1; trap 'failures=$((failures + 1))' ERR\n");
  }

  async attempt(commands: string): Promise<StepResult> {
    this.output = '';
    this.bash.stdin.write(`failures=0; {\n${commands}\n} </dev/null; echo "@@$failures@@"\n`);
    for (const until = Date.now() + stepWithinMs; Date.now() < until; await sleep(50)) {
      const [, output, failures] = /^(.*)@@(\d+)@@\n/s.exec(this.output) ?? [];
      if (output !== undefined) return { failures: Number(failures), output };
    }
    throw new Error(`Timed out:\n${commands}\n${this.output}`);
  }

  /** Returns the output. Throws if any command fails. */
  async run(commands: string): Promise<string> {
    const { failures, output } = await this.attempt(commands);
    if (failures > 0) throw new Error(`Failed:\n${commands}\n${output}`);
    return output;
  }

  /** Kills everything that the session has started. */
  async close(): Promise<void> {
    if (this.bash.exitCode === null) {
      process.kill(-(this.bash.pid as number), 'SIGKILL');
      await once(this.bash, 'exit');
    }
    this.dismissGuard();
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 20 });
  }
}
