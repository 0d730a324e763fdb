/**
 * Tracks all processes that a command starts, as long as they stay in this session, which daemons
 * leave on purpose.
 *
 * On Linux, each process carries a marker in its environment, even after its parent has exited. On
 * other systems, the command gets its own process group. That would prevent it from reading a
 * terminal, so on a terminal only the command itself is tracked.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { processStat } from '../system/processes.ts';

const pollMs = 50;

export class ProcessTree {
  private readonly mark = `QUORATE_COMMAND=${randomUUID()}`;
  private readonly child: ChildProcess;
  private readonly hasMarks = existsSync('/proc/self/environ');
  private readonly hasGroup: boolean;
  private isTerminating = false;
  /** Each process gets only one SIGTERM, because a second one often means "exit immediately". */
  private readonly signaled = new Set<number>();

  constructor(program: string, args: readonly string[], env: NodeJS.ProcessEnv) {
    this.hasGroup = !this.hasMarks && process.platform !== 'win32' && !process.stdin.isTTY;
    const [name = '', id = ''] = this.mark.split('=');
    this.child = spawn(program, args, {
      stdio: 'inherit',
      env: { ...env, [name]: id },
      detached: this.hasGroup,
    });
    this.guard();
  }

  /**
   * This process cannot handle SIGKILL or a crash. A shell waits on a pipe from it instead, and sends
   * SIGTERM to the command if the pipe closes while the command is still running.
   */
  private guard(): void {
    const { pid } = this.child;
    if (pid === undefined || process.platform === 'win32') return;
    const script = `read exited || kill -TERM ${this.hasGroup ? -pid : pid}`;
    const guard = spawn('/bin/sh', ['-c', script], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    });
    // In a container image without a shell, the command runs unguarded.
    guard.on('error', () => {});
    guard.stdin.on('error', () => {});
    this.child.once('exit', () => guard.stdin.end('\n'));
  }

  /** Resolves to the command's own exit code, or the signal that killed it. */
  async exit(): Promise<readonly [number | null, NodeJS.Signals | null]> {
    return (await once(this.child, 'exit')) as [number | null, NodeJS.Signals | null];
  }

  /** Sends SIGTERM to all processes, and later to any that the command leaves behind. */
  terminateAll(): void {
    this.isTerminating = true;
    const running = this.running();
    this.terminate(running.length > 0 ? running : [this.child.pid ?? 0]);
  }

  /** Waits for the processes that the command has left running. Calls `onWait` if there are any. */
  async untilAllExited(onWait: () => void): Promise<void> {
    let hasNotified = this.isTerminating;
    for (let remaining = this.running(); remaining.length > 0; remaining = this.running()) {
      if (this.isTerminating) this.terminate(remaining);
      else if (!hasNotified) onWait();
      hasNotified = true;
      await sleep(pollMs);
    }
  }

  private terminate(ids: readonly number[]): void {
    for (const id of ids.filter((pid) => pid !== 0 && !this.signaled.has(pid))) {
      this.signaled.add(id);
      // Windows has no signals, and `kill` would leave the command's children running.
      if (process.platform === 'win32') spawnSync('taskkill', ['/pid', String(id), '/t', '/f']);
      try {
        process.kill(id, 'SIGTERM');
      } catch {
        // The process has just exited.
      }
    }
  }

  /** Returns the IDs in the form that `process.kill` takes. */
  private running(): number[] {
    if (this.hasMarks)
      return readdirSync('/proc')
        .map(Number)
        .filter((id) => this.isMarked(id));
    const group = -(this.child.pid ?? 0);
    return this.hasGroup && group !== 0 && isRunning(group) ? [group] : [];
  }

  private isMarked(id: number): boolean {
    if (!(id > 0)) return false;
    try {
      const variables = readFileSync(`/proc/${id}/environ`, 'latin1').split('\0');
      return variables.includes(this.mark) && sessionOf(id) === sessionOf('self');
    } catch {
      // The process has just exited, or belongs to another user.
      return false;
    }
  }
}

/** The fields are state, parent, group and session. */
const sessionOf = (id: number | 'self') => processStat(id)?.[3];

function isRunning(id: number): boolean {
  try {
    return process.kill(id, 0);
  } catch {
    return false;
  }
}
