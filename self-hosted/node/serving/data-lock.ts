/**
 * Ensures that at most one service uses a data directory. Two workerd processes on the same
 * databases would run two instances of each member at once.
 *
 * There are two checks. The first is a kernel file lock, which is released when its process exits
 * for any reason, so `kill -9` leaves no stale lock. The second is a PID file that identifies the
 * process last started on the data (workerd, or the wrangler that runs it). If that process has
 * outlived its parent, the directory is still in use.
 */
import { closeSync, existsSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { identifyProcess, isAlive, type ProcessIdentity } from '../../../cli/system/processes.ts';
import { createDirectory } from './private-directory.ts';

const lockName = 'serve.lock';
/**
 * A service that was just stopped needs a moment to exit, so a new one waits instead of failing.
 */
const lockWaitMs = 2_000;
const lockPollMs = 50;
/** The bytes that SQLite locks: the first release held an exclusive transaction on this file. */
const lockedBytes = { offset: 0x40000000, length: 512 } as const;
/**
 * When a parent is killed, its guard (guard.ts) kills workerd within milliseconds. This is the time
 * allowed for that.
 */
const orphanWaitMs = 3_000;
const orphanPollMs = 20;

export class DataInUseError extends Error {
  override readonly name = 'DataInUseError';
}

export interface DataLock {
  /** Records the process that uses the data from now on. */
  noteProcess(pid: number): void;
  /** Call this after that process has exited. */
  release(): void;
}

export async function lockData(dataDirectory: string): Promise<DataLock> {
  createDirectory(dataDirectory);
  const lock = await openLock(dataDirectory);
  const pidFile = join(dataDirectory, 'workerd.json');
  try {
    await waitForOrphan(pidFile, dataDirectory);
  } catch (error) {
    closeSync(lock);
    throw error;
  }
  return {
    noteProcess(pid) {
      writeFileSync(pidFile, JSON.stringify(identifyProcess(pid)));
    },
    release() {
      rmSync(pidFile, { force: true });
      closeSync(lock);
    },
  };
}

/** Returns whether `lockData` has ever locked this directory. */
export function hasBeenUsed(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, lockName));
}

/** The lock lasts until the file is closed. */
async function openLock(dataDirectory: string): Promise<number> {
  // Loaded on demand, because client commands do not need this native module.
  const { tryLock } = await import('fs-native-extensions');
  const file = openSync(join(dataDirectory, lockName), 'a+');
  const deadline = performance.now() + lockWaitMs;
  while (!tryLock(file, lockedBytes.offset, lockedBytes.length)) {
    if (performance.now() > deadline) {
      closeSync(file);
      throw new DataInUseError(
        `Another Quorate process is using the data directory ${dataDirectory}; stop it, or set DATA_DIR to another directory`,
      );
    }
    await sleep(lockPollMs);
  }
  return file;
}

async function waitForOrphan(pidFile: string, dataDirectory: string): Promise<void> {
  const orphan = readPidFile(pidFile);
  if (orphan === null) return;
  const deadline = performance.now() + orphanWaitMs;
  while (isAlive(orphan)) {
    if (performance.now() > deadline) {
      throw new DataInUseError(
        `Process ${orphan.pid}, left over from an earlier run, is still using the data directory ` +
          `${dataDirectory}; stop it first`,
      );
    }
    await sleep(orphanPollMs);
  }
}

/** Returns null if there is no PID file, or if a machine crash truncated it. */
function readPidFile(pidFile: string): ProcessIdentity | null {
  try {
    return JSON.parse(readFileSync(pidFile, 'utf8')) as ProcessIdentity | null;
  } catch {
    return null;
  }
}
