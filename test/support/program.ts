/** Runs one of the project's scripts as a separate process, with a temporary data directory. */

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { checkTimers } from './stopped-timers.ts';

const root = join(import.meta.dirname, '..', '..');
const outputTimeoutMs = 60_000;
/** A node replaces its workerd to load renewed certificates. */
const restarts = /Restarting workerd.*?(workerd has restarted|$)/gs;

interface ProgramOptions {
  readonly env?: Record<string, string>;
  readonly args?: readonly string[];
  /** A wrapper command that executes the program, such as `ip netns exec`. */
  readonly by?: readonly string[];
}

export class Program {
  readonly dataDir: string;
  private readonly child: ChildProcess;
  private readonly ended: Promise<unknown>;
  private output = '';
  /** The output until the first signal that lets the program shut down. */
  private servingOutput: string | undefined;

  static start(script: string, options: ProgramOptions = {}): Program {
    return new Program(script, options);
  }

  private constructor(script: string, { args = [], env = {}, by: wrapper = [] }: ProgramOptions) {
    this.dataDir = mkdtempSync(join(tmpdir(), 'quorate-program-'));
    const [command = '', ...rest] = [...wrapper, process.execPath, script, ...args];
    this.child = spawn(command, rest, {
      cwd: root,
      env: { ...process.env, DATA_DIR: this.dataDir, ...env },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    for (const stream of [this.child.stdout, this.child.stderr])
      stream?.on('data', (chunk) => {
        this.output += String(chunk);
      });
    this.ended = once(this.child, 'close');
  }

  get pid(): number {
    return this.child.pid ?? 0;
  }

  /** Returns the output so far, from both stdout and stderr. */
  printed(): string {
    return this.output;
  }

  /** Waits until the output matches, and returns the first capture group. */
  async waitForOutput(pattern: RegExp): Promise<string> {
    const deadline = Date.now() + outputTimeoutMs;
    for (;;) {
      const match = pattern.exec(this.output);
      if (match !== null) return match[1] ?? '';
      if (this.child.exitCode !== null || Date.now() > deadline)
        throw new Error(`it has not said ${pattern}, but:\n${this.output}`);
      await sleep(20);
    }
  }

  /**
   * Stops the program if it is still running. Returns its exit code, or null if the signal killed
   * it.
   */
  async stop(signal: NodeJS.Signals): Promise<number | null> {
    if (signal !== 'SIGKILL') this.servingOutput ??= this.output;
    this.child.kill(signal);
    await this.ended;
    rmSync(this.dataDir, { recursive: true, force: true });
    checkTimers((this.servingOutput ?? this.output).replace(restarts, ''));
    return this.child.exitCode;
  }
}
