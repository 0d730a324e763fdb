/** Identifies a process that is not a child of this one, to detect whether it is still running. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

export interface ProcessIdentity {
  readonly pid: number;
  /** An opaque start time, for comparison only. It distinguishes processes that reuse an ID. */
  readonly startedAt: string;
}

/** Returns null if there is no such process, or if it is a zombie. It always returns null on Windows. */
export function identifyProcess(pid: number): ProcessIdentity | null {
  if (process.platform === 'win32') return null;
  const startedAt = process.platform === 'linux' ? startFromProc(pid) : startFromPs(pid);
  return startedAt === null ? null : { pid, startedAt };
}

export function isAlive(identity: ProcessIdentity): boolean {
  return identifyProcess(identity.pid)?.startedAt === identity.startedAt;
}

/**
 * Returns the machine's boot ID and the start time in clock ticks since boot (proc(5), field 22).
 */
function startFromProc(pid: number): string | null {
  const fields = processStat(pid);
  const [state, startTicks] = [fields?.[0], fields?.[19]];
  if (state === undefined || startTicks === undefined || state === 'Z' || state === 'X')
    return null;
  const bootId = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
  return `${bootId}/${startTicks}`;
}

/**
 * Returns the fields of /proc/PID/stat, starting with the third (state), because the second may
 * contain spaces.
 */
export function processStat(pid: number | 'self'): string[] | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  } catch {
    return null;
  }
}

function startFromPs(pid: number): string | null {
  try {
    const output = execFileSync('ps', ['-o', 'lstart=', '-p', String(pid)], { encoding: 'utf8' });
    return output.trim() || null;
  } catch {
    return null;
  }
}
