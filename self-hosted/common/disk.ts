/**
 * The free space on a self-hosted node's disk. `quorate serve` measures it (self-hosted/node/serving/disk-space.ts) and reports
 * it to the Worker, whose router and members share one isolate. On Cloudflare, the disk is never full.
 */
import { systemTenant } from '../../src/common/protocol/member.ts';

export interface DiskSpace {
  /** `low` means that only the reserve is left, and `none` that the reserve is used up too. */
  readonly room: 'enough' | 'low' | 'none';
  /** Excludes the reserve. */
  readonly freeBytes: number;
}

export const diskPaths = {
  /** POST with a DiskSpace as JSON. */
  space: '/space',
  /** POST with a FilesReport as JSON (spare-files.ts). */
  files: '/files',
  /** POST wakes every member on this node, because alarms may have been lost. */
  resume: '/resume',
  /** POST with a NodeOutage as JSON (registry-health.ts). Returns 503 until its alert is delivered. */
  outage: '/outage',
  /** POST says whether the node is stopping (self-hosted/node/serving/stop-notice.ts). */
  stopping: '/stopping',
} as const;

/** A request to `quorate serve`, which responds once it has measured and reported the free space. */
export const measurePath = '/measure';

let space: DiskSpace | null = null;

export function setDiskSpace(reported: DiskSpace): void {
  space = reported;
}

/** The registry may use the reserve, so that an operator can free space by purging a tenant. */
export function isDiskFull(tenant?: string): boolean {
  if (space === null || space.room === 'enough') return false;
  return space.room === 'none' || tenant !== systemTenant;
}

export const isDiskExhausted = (): boolean => space?.room === 'none';

export function hasRoomFor(bytes: number): boolean {
  return space === null || space.freeBytes >= bytes;
}
