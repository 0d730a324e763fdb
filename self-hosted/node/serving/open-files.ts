/**
 * Keeps clients from using up the open files of workerd, which exits if it cannot accept a connection, and of
 * this process (self-hosted/worker/routing/README.md). Only Linux shows another process's files, so other systems have no limit.
 */

import type { EventEmitter } from 'node:events';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type FileLimit,
  type FileUse,
  sendToWorker,
} from '../../../etcd/node/bridge/common/local-server.ts';
import { NoFiles } from '../../../src/common/protocol/not-sent.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import { logThrottle } from '../../../src/common/util/log-throttle.ts';
import { diskPaths } from '../../common/disk.ts';
import {
  type FilesReport,
  filesPerConnection,
  reportedFilesMax,
  spareShare,
} from '../../common/spare-files.ts';

const reserveShare = 0.16;
const reserveMax = 2_048;
/** The share of the reserve that a connection may use. Vital ones queue for `vitalConnections` instead. */
const reserveShares = { lasting: 0, brief: 0.1, vital: 0 };
/** If databases have taken the spare files, this many connections may still use most of the reserve. */
const lastConnections = { count: 16, share: 0.75 };
const vitalConnections = { min: 4, share: 0.15, waitMs: 3_000 };
/** The part of the reserve that databases leave free. */
const databaseMargin = { min: 32, share: 0.3 };
/** With fewer free files, any connection might make workerd exit. */
const freeMin = 6;
/** The files that this process needs besides its connections. */
const ownOtherFiles = 64;
const countEveryMs = 250;
/** Smaller changes are not reported to a Worker that has plenty of files. */
const reportedShare = 0.1;

/** Returns infinity if the limit is unknown. */
export function filesMaxOf(pid: number): number {
  try {
    const limit = /^Max open files +(\d+)/m.exec(readFileSync(`/proc/${pid}/limits`, 'utf8'));
    return Number(limit?.[1] ?? Number.POSITIVE_INFINITY);
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Returns null if the number is unknown. */
export function openFilesOf(pid: number): number | null {
  try {
    // Since Linux 6.2, the directory's size is the number of its entries.
    return statSync(`/proc/${pid}/fd`).size || readdirSync(`/proc/${pid}/fd`).length;
  } catch {
    return null;
  }
}

export interface CountedWorkerd {
  /** Resolves when workerd has accepted all earlier connections from this process. */
  accepted(): Promise<unknown>;
  openFiles(): number;
  /** Resolves to whether the Worker has received the report. */
  report(files: Omit<FilesReport, 'evictsIdle'>): Promise<boolean>;
}

export function countedWorkerd(
  pid: number,
  bridgeSocket: string,
  diskSocket: string,
  evictsIdle: boolean,
): CountedWorkerd {
  return {
    // Connections are accepted in order, and workerd closes one that ends without a request.
    accepted: () =>
      new Promise((resolve) =>
        connect(bridgeSocket).on('error', resolve).on('close', resolve).resume().end(),
      ),
    openFiles: () => openFilesOf(pid) ?? 0,
    report: (files) => sendToWorker(diskSocket, diskPaths.files, { ...files, evictsIdle }),
  };
}

export class OpenFiles implements FileLimit {
  private readonly max: number;
  private readonly reserve: number;
  private readonly margin: number;
  private readonly log: (line: string) => void;
  private readonly mayLog = logThrottle();
  private workerd: CountedWorkerd | null = null;
  /** workerd's files at the last count, and those of the connections that were admitted since. */
  private counted = 0;
  private uncounted = 0;
  private reported: number | null = null;
  private counting: Promise<void> | null = null;
  private countTookMs = 0;
  private serviceConnections = 0;
  private vitalInReserve = 0;
  private readonly vitalQueue = new Set<() => void>();
  private clients = 0;
  /** Close the clients that have not been admitted, oldest first. */
  private readonly candidates = new Set<() => void>();

  /** `max` is the limit of each of the two processes. */
  constructor(max: number, log: (line: string) => void) {
    this.max = max;
    this.reserve = Math.min(reserveMax, reserveShare * max);
    this.margin = Math.max(databaseMargin.min, databaseMargin.share * this.reserve);
    this.log = log;
  }

  /** Resolves after the first count, and continues until `ended` resolves. Keeps no process alive. */
  async watch(workerd: CountedWorkerd, ended: Promise<unknown>): Promise<void> {
    if (!Number.isFinite(this.max)) return;
    this.workerd = workerd;
    this.reported = null;
    void ended.then(() => {
      this.workerd = null;
    });
    await this.count();
    void (async () => {
      while (this.workerd === workerd) {
        // An older kernel is slow to list thousands of files.
        await sleep(countEveryMs * Math.min(4, 1 + this.countTookMs), undefined, { ref: false });
        await this.count();
      }
    })();
  }

  /** Whether only the reserve is left. A vital connection must then close after its response, because others wait for it. */
  get isFull(): boolean {
    return (
      this.vitalQueue.size > 0 ||
      this.spare(this.counted, reserveShares.lasting) < filesPerConnection ||
      !this.hasOwnRoom()
    );
  }

  /**
   * Calls `open` once workerd has room for its connection, or throws NoFiles. A burst waits for further
   * counts, because its first requests may open more files.
   */
  async connect<Connection extends EventEmitter>(
    use: FileUse,
    open: () => Connection,
  ): Promise<Connection> {
    const share = () =>
      this.serviceConnections < lastConnections.count ? lastConnections.share : reserveShares[use];
    for (;;) {
      const spare = this.spare(this.counted, share());
      if (spare < filesPerConnection || !this.hasOwnRoom(share())) break;
      if (this.uncounted < spare * spareShare && !this.competesWithDatabases())
        return this.openCounted(open);
      await this.count();
    }
    if (use !== 'vital') throw this.refusal();
    return this.queueVital(open);
  }

  /** workerd accepts nothing while it opens a burst of databases, so the waiting connections must fit into their margin. */
  private competesWithDatabases(): boolean {
    const { counted, uncounted } = this;
    if (uncounted < this.margin / 2 || this.max - counted > reportedFilesMax) return false;
    return (this.workerd?.openFiles() ?? 0) > counted + uncounted;
  }

  private queueVital<Connection extends EventEmitter>(open: () => Connection): Promise<Connection> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.vitalQueue.delete(admit);
        reject(this.refusal());
      }, vitalConnections.waitMs).unref();
      const release = () => {
        this.vitalInReserve -= 1;
        this.admitVital();
        if (this.vitalQueue.size > 0) void this.count();
      };
      const admit = () => {
        clearTimeout(timer);
        this.vitalInReserve += 1;
        resolve(this.openCounted(open).once('close', release));
      };
      this.vitalQueue.add(admit);
      this.admitVital();
    });
  }

  private admitVital(): void {
    const { min, share } = vitalConnections;
    const limit = Math.max(min, Math.floor((share * this.reserve) / filesPerConnection));
    for (const admit of this.vitalQueue) {
      const left = this.max - this.counted - this.uncounted - filesPerConnection;
      if (this.vitalInReserve >= limit || left < freeMin) return;
      this.vitalQueue.delete(admit);
      admit();
    }
  }

  private openCounted<Connection extends EventEmitter>(open: () => Connection): Connection {
    const connection = open();
    this.uncounted += filesPerConnection;
    this.serviceConnections += 1;
    // The Worker must not give the same files to databases.
    if (this.workerd && this.uncounted > this.margin / 2) queueMicrotask(() => void this.count());
    this.evictCandidates();
    return connection.once('close', () => {
      this.serviceConnections -= 1;
    });
  }

  /**
   * Counts a client's connection to this process. Until the returned function admits it, `evict` may be called to
   * make room for a newer one, so silent clients lock nobody out.
   */
  addClient(socket: EventEmitter, evict: () => void): () => void {
    let isAdmitted = false;
    this.candidates.add(evict);
    socket.once('close', () => {
      this.candidates.delete(evict);
      if (isAdmitted) this.clients -= 1;
    });
    this.evictCandidates();
    return () => {
      if (!this.candidates.delete(evict)) return;
      isAdmitted = true;
      this.clients += 1;
    };
  }

  /** Whether this process can keep another connection open, with this share of its reserve. */
  hasOwnRoom(share = reserveShares.lasting): boolean {
    return this.spare(this.clients + this.serviceConnections, share) > 0;
  }

  private evictCandidates(): void {
    const room = this.max - ownOtherFiles - this.clients - this.serviceConnections;
    for (const evict of this.candidates) {
      if (this.candidates.size <= Math.max(1, room)) return;
      this.candidates.delete(evict);
      evict();
    }
  }

  private spare(open: number, share: number): number {
    return Math.max(0, Math.floor(this.max - this.reserve * (1 - share) - open));
  }

  private refusal(): NoFiles {
    if (this.mayLog('full'))
      this.log(
        `Refusing new connections, because this node is near its limit of ${this.max} open files. Raise the limit`,
      );
    return new NoFiles();
  }

  private count(): Promise<void> {
    this.counting ??= this.countAndReport().finally(() => {
      this.counting = null;
      this.admitVital();
    });
    return this.counting;
  }

  private async countAndReport(): Promise<void> {
    const { workerd, uncounted, reported, margin } = this;
    if (uncounted > 0 && workerd && this.max - workerd.openFiles() >= freeMin)
      await workerd.accepted();
    const countedAt = dateMs();
    const startedMs = performance.now();
    this.counted = workerd?.openFiles() ?? 0;
    this.countTookMs = performance.now() - startedMs;
    const spare = this.spare(this.counted, reserveShares.lasting);
    const free = this.max - this.counted;
    const tolerance = free > reportedFilesMax ? reportedShare * free : filesPerConnection;
    const differs = reported === null || Math.abs(free - reported) > tolerance;
    if (differs && free >= freeMin && (await workerd?.report({ spare, free, margin, countedAt })))
      this.reported = free;
    this.uncounted -= uncounted;
  }
}
