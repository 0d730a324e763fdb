/** What `quorate snapshot` and `quorate restore` need for etcd's snapshot files. The program's root supplies it. */
import type { ProgressLine } from './progress.ts';

export type Chunks = AsyncIterable<Uint8Array>;

export interface EtcdFiles {
  /** Whether a file that starts with these bytes is etcd's. */
  recognizes(start: Buffer): boolean;
  /** Opens and checks a file, given as a path or as a stream. */
  open(file: string | Chunks, progress: ProgressLine): Promise<EtcdSource>;
  /** Converts a Quorate snapshot. `directory` is for a temporary file. */
  convert(
    snapshot: Chunks,
    options: {
      readonly directory: string | undefined;
      readonly rootPasswordHash: string | undefined;
    },
  ): Promise<{ content(): Chunks; warnings(): Iterable<string>; close(): Promise<void> }>;
}

export interface EtcdSource {
  /** Whether the restored tenant will lack something that etcd had. */
  readonly losesData: boolean;
  /** Prints a summary with any warnings, and returns the file in Quorate's format. Throws if it lacks the revision `at`. */
  prepare(at: string | undefined): Chunks;
  close(): Promise<void>;
}
