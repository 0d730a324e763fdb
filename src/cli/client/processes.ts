/**
 * All that a command has started, as long as it stays in this session: daemons leave it on purpose.
 *
 * On Linux each process shows the mark in its environment, also when its parent has ended. Elsewhere
 * the command gets a process group. At a terminal it cannot, or it could not read from there, so only
 * the command itself counts.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

const lookEveryMs = 50;

export class Processes {
  private readonly mark = `QUORATE_COMMAND=${randomUUID()}`;
  private readonly child: ChildProcess;
  private readonly hasMarks = existsSync('/proc/self/environ');
  private readonly hasGroup: boolean;
  private isEnding = false;
  /** One SIGTERM for each, because a second one often means "at once". */
  private readonly told = new Set<number>();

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
    // An image without a shell runs the command unguarded.
    guard.on('error', () => {});
    guard.stdin.on('error', () => {});
    this.child.once('exit', () => guard.stdin.end('\n'));
  }

  /** Of the command itself: its exit code, or the signal that has ended it. */
  async exit(): Promise<readonly [number | null, NodeJS.Signals | null]> {
    return (await once(this.child, 'exit')) as [number | null, NodeJS.Signals | null];
  }

  /** SIGTERM to all of them, and to what the command leaves behind when it has ended. */
  end(): void {
    this.isEnding = true;
    const running = this.running();
    this.terminate(running.length > 0 ? running : [this.child.pid ?? 0]);
  }

  /** Waits for what the command has left running. `tell` is called if there is anything. */
  async allEnded(tell: () => void): Promise<void> {
    let hasTold = this.isEnding;
    for (let left = this.running(); left.length > 0; left = this.running()) {
      if (this.isEnding) this.terminate(left);
      else if (!hasTold) tell();
      hasTold = true;
      await sleep(lookEveryMs);
    }
  }

  private terminate(ids: readonly number[]): void {
    for (const id of ids.filter((one) => one !== 0 && !this.told.has(one))) {
      this.told.add(id);
      try {
        process.kill(id, 'SIGTERM');
      } catch {
        // It has just ended.
      }
    }
  }

  /** Ids as `process.kill` takes them. */
  private running(): number[] {
    if (this.hasMarks)
      return readdirSync('/proc')
        .map(Number)
        .filter((id) => this.isMarked(id));
    const group = -(this.child.pid ?? 0);
    return this.hasGroup && group !== 0 && isThere(group) ? [group] : [];
  }

  private isMarked(id: number): boolean {
    if (!(id > 0)) return false;
    try {
      const variables = readFileSync(`/proc/${id}/environ`, 'latin1').split('\0');
      return variables.includes(this.mark) && sessionOf(id) === sessionOf('self');
    } catch {
      // It has just ended, or is another user's.
      return false;
    }
  }
}

/** After the name in parentheses: state, parent, group, session. */
function sessionOf(id: number | 'self'): string | undefined {
  const stat = readFileSync(`/proc/${id}/stat`, 'latin1');
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[3];
}

function isThere(id: number): boolean {
  try {
    return process.kill(id, 0);
  } catch {
    return false;
  }
}
