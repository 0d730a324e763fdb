/** A Node program and its children, which exit together, even if this process is killed. */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import { spawnGuard } from '../../self-hosted/node/serving/guard.ts';

/** Windows has no process groups. There, the children of a Node process exit with it. */
const hasGroups = process.platform !== 'win32';

export interface ProcessGroup {
  readonly child: ChildProcess;
  readonly pid: number;
  /** Resolves to the program's exit code, once the children that outlived it have been killed. */
  readonly exited: Promise<number | null>;
  signal(name: NodeJS.Signals): void;
}

/** Ctrl-C does not reach the group, so the caller has to stop it. */
export function spawnGroup(args: readonly string[], options: SpawnOptions): ProcessGroup {
  const child = spawn(process.execPath, args, { ...options, detached: hasGroups });
  const { pid } = child;
  if (pid === undefined) throw new Error(`Cannot run ${process.execPath}`);
  const group = hasGroups ? -pid : pid;
  const dismissGuard = spawnGuard(group);
  // After the exit, the system may give the ID to another process.
  let hasExited = false;
  const signal = (name: NodeJS.Signals) => {
    try {
      if (!hasExited) process.kill(group, name);
    } catch {
      // The group has just exited.
    }
  };
  const exited = once(child, 'exit').then(([code]) => {
    signal('SIGKILL');
    hasExited = true;
    dismissGuard();
    return code;
  });
  return { child, pid, exited, signal };
}
