/**
 * Measures the free space of the data directory, and reports it to the log and the Worker (self-hosted/common/disk.ts).
 *
 * If a commit fails, workerd restarts the object and the outcome of its writes is unknown. So the disk counts as
 * full while a reserve is still left, and members reject writes without trying them.
 */

import { type StatsFs, statfsSync } from 'node:fs';
import { sendToWorker } from '../../../etcd/node/bridge/common/local-server.ts';
import { type DiskSpace, diskPaths } from '../../common/disk.ts';

const mebibyte = 1_024 * 1_024;
const measureEveryMs = 250;
/**
 * The reserve exceeds what a node writes between two measurements. A small disk reserves only a
 * share of its size.
 */
const reserveBytesMax = 64 * mebibyte;
const reserveShare = 0.05;
/** Enough to open a database and commit a small transaction. */
const usableBytesMin = 256 * 1_024;
const usableFilesMin = 16;
/** A disk near its limit must not change state with every measurement. */
const recoveryFactor = 1.5;
/** Smaller changes of the free space are not reported. */
const reportedShare = 0.1;

const unlimited: DiskSpace = { room: 'enough', freeBytes: Number.MAX_SAFE_INTEGER };

type Usage = Pick<StatsFs, 'bsize' | 'blocks' | 'bavail' | 'files' | 'ffree'>;

export function spaceOf(usage: Usage, before: DiskSpace['room']): DiskSpace {
  const { bsize, blocks, bavail, files, ffree } = usage;
  // Some network file systems report no size, and some file systems have no limit on files.
  if (blocks === 0) return unlimited;
  const available = files > 0 && ffree < usableFilesMin ? 0 : bavail * bsize;
  const reserve = Math.min(reserveBytesMax, reserveShare * blocks * bsize);
  const freeBytes = Math.max(0, Math.floor(available - reserve));
  if (available < usableBytesMin * (before === 'none' ? recoveryFactor : 1))
    return { room: 'none', freeBytes };
  const isLow = available < reserve * (before === 'enough' ? 1 : recoveryFactor);
  return { room: isLow ? 'low' : 'enough', freeBytes };
}

export class DiskWatch {
  private readonly dataDirectory: string;
  private readonly socketPath: string;
  private readonly log: (line: string) => void;
  private space = unlimited;
  private reported = unlimited;
  /**
   * Whether members must be woken once there is space, because they set no alarms while the disk is
   * full.
   */
  private mustResume = false;
  private checking = Promise.resolve();

  constructor(dataDirectory: string, socketPath: string, log: (line: string) => void) {
    this.dataDirectory = dataDirectory;
    this.socketPath = socketPath;
    this.log = log;
    this.measure();
  }

  /** Resolves after the first report, and continues until `ended` settles. Keeps no process alive. */
  async start(ended: Promise<unknown>, hasLostFiles: boolean): Promise<void> {
    this.mustResume ||= hasLostFiles;
    await this.check();
    const timer = setInterval(() => void this.check(), measureEveryMs).unref();
    void ended.then(() => clearInterval(timer));
  }

  /** Resolves when the Worker knows the current free space. Reports never overtake each other. */
  check(): Promise<void> {
    this.checking = this.checking.then(() => this.report());
    return this.checking;
  }

  private async report(): Promise<void> {
    this.measure();
    const { space, socketPath } = this;
    if (differs(space, this.reported) && (await sendToWorker(socketPath, diskPaths.space, space)))
      this.reported = space;
    if (this.reported.room !== 'enough') this.mustResume = true;
    else if (this.mustResume) {
      this.mustResume = false;
      // This takes long with many tenants, and the disk may fill up again meanwhile.
      void sendToWorker(socketPath, diskPaths.resume, {}).then((isDone) => {
        this.mustResume ||= !isDone;
      });
    }
  }

  private measure(): void {
    const { dataDirectory, space: before } = this;
    let usage: Usage;
    try {
      usage = statfsSync(dataDirectory);
    } catch {
      // The last measurement stays in force. Members report a disk that they cannot read.
      return;
    }
    this.space = spaceOf(usage, before.room);
    const isFull = this.space.room !== 'enough';
    if (isFull === (before.room !== 'enough')) return;
    const free = `${((usage.bavail * usage.bsize) / mebibyte).toFixed(1)} MiB`;
    const lack = usage.files > 0 && usage.ffree < usableFilesMin ? 'no inodes' : `only ${free}`;
    this.log(
      isFull
        ? `The disk is full: ${dataDirectory} has ${lack} free. This node accepts no writes until you free up space`
        : `The disk has room again: ${dataDirectory} has ${free} free`,
    );
  }
}

function differs(space: DiskSpace, reported: DiskSpace): boolean {
  const change = Math.abs(space.freeBytes - reported.freeBytes);
  return space.room !== reported.room || change > reportedShare * reported.freeBytes;
}
