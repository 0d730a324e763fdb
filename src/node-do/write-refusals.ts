/** The lasting reasons for which a member cannot write. */
import type { EtcdErrorName } from '../common/protocol/errors.ts';
import { storageError } from './storage-errors.ts';

/** The error that clients receive. `DiskFull` is known in advance (self-hosted/common/disk.ts), and is never thrown. */
export type WriteRefusal = Extract<EtcdErrorName, 'NoSpace' | 'WritesRefused' | 'DiskFull'>;

/** Returns null for any other error. */
export function writeRefusal(error: unknown): Exclude<WriteRefusal, 'DiskFull'> | null {
  const kind = storageError(error);
  return kind === 'Damaged' ? null : kind;
}
