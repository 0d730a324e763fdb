/**
 * How many more files the workerd of each self-hosted node may open for clients. `quorate serve` reports its own
 * (self-hosted/node/serving/open-files.ts), and other nodes report theirs in their responses.
 */
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { perIsolate } from '../../src/common/runtime/isolate.ts';

export const filesPerConnection = 2;
/** Clients, outgoing calls and incoming calls may each take this share of the spare files between two counts. */
export const spareShare = 1 / 3;
/** A node with more spare files does not report them, which saves a copy of each response. */
export const reportedFilesMax = 8_192;

export interface FilesReport {
  readonly spare: number;
  /** Includes what is left of the reserve. */
  readonly free: number;
  /** No tenant is woken that would leave fewer free files. */
  readonly margin: number;
  /** By the wall clock. */
  readonly countedAt: number;
  readonly evictsIdle: boolean;
}

export const spareFiles = perIsolate(() => ({
  own: Number.POSITIVE_INFINITY,
  /** By node number. */
  reports: new Map<number, { readonly files: number; readonly atMs: number }>(),
}));

/** `header` is null if that node has plenty. */
export function recordSpareFiles(node: number, header: string | null): void {
  if (header === null) spareFiles().reports.delete(node);
  else spareFiles().reports.set(node, { files: Number(header) || 0, atMs: steadyMs() });
}
