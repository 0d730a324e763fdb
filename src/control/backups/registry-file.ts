/**
 * The file format of a registry backup. It uses the container and the naming scheme of a tenant's
 * backup (src/backup), with the deployment instead of the Raft group, so the same retention
 * applies:
 *
 *   _registry/2026-12-22T010000Z.g6949f3d05c1a2b3c.r5120.snapshot
 *
 * Its frames are JSON: a Header, then any number of Batches. A jurisdiction with its own
 * destination has a file there, in `_registry.eu` for example, with all that the registry knows
 * about its tenants.
 */
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import * as v from 'valibot';
import type { Files } from '../../backup/files.ts';
import { BadSnapshot, framesOf } from '../../backup/format.ts';
import { orderOf } from '../../backup/order.ts';
import { contentOf } from '../../backup/parts.ts';
import { type Backup, backupsIn } from '../../backup/saved.ts';
import type { Jurisdiction } from '../../common/placement/jurisdiction.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import type { BackupEntry, BackupSelector } from '../rows/backup-entry.ts';
import type { UsageHistory } from '../rows/used.ts';
import { listWithin } from './storage.ts';

export const registryFormat = 1;
const listMs = 15_000;

export const registryFolder = (jurisdiction: Jurisdiction | null) =>
  jurisdiction === null ? '_registry' : `_registry.${jurisdiction}`;

export interface RegistryHeader {
  readonly format: number;
  /**
   * The number of tenants, including deleted ones, and `default` if it has been written to. It is 0
   * for an empty deployment.
   */
  readonly tenants: number;
  /** The deployment that this one was restored from. */
  readonly restoredFrom?: string | undefined;
  /** The jurisdictions that have a file of their own. */
  readonly jurisdictions: readonly Jurisdiction[];
  /** The keys of the first tenants whose rows were invalid, and which are therefore left out. */
  readonly unreadable?: readonly string[] | undefined;
  /** Secrets as JSON, encrypted for the deployment's id, in base64. Absent without a secret (tokens.ts). */
  readonly secrets?: string | undefined;
}

export interface Secrets {
  /** The registry's rows. */
  readonly signingKeys: readonly (readonly [key: string, text: string])[];
  /** The output of `encodeTokens`, in base64. */
  readonly operatorTokens: string;
}

export interface RegistryBatch {
  readonly entries?: readonly BackupEntry[];
  /** The names that a deleted tenant has had. They follow all entries. */
  readonly retired?: readonly string[];
  /** Usage comes last, and is most of a large file. */
  readonly used?: readonly (readonly [id: string, used: UsageHistory])[];
}

export function isSelected({ group = 'none', atMs }: Backup, selectors: readonly BackupSelector[]) {
  return selectors.some(
    ({ group: wanted, fromMs, untilMs = atMs }) =>
      // Backup names have a resolution of one second.
      (wanted === 'any' || wanted === group) && atMs > fromMs - 1_000 && atMs <= untilMs,
  );
}

export const encodeFrame = (value: RegistryHeader | RegistryBatch) =>
  new TextEncoder().encode(JSON.stringify(value));

/** The registry backups of all deployments, with the newest data first. Throws StorageError. */
export async function listRegistryBackups(
  files: Files,
  jurisdiction: Jurisdiction | null = null,
): Promise<Backup[]> {
  const all = backupsIn(await listWithin(listMs, () => files.list(registryFolder(jurisdiction))));
  return all.toSorted(orderOf(all, dateMs()));
}

type Readable = Pick<Files, 'read'>;
type Parts = Pick<Backup, 'parts'>;

/**
 * Does not verify the checksum. Throws BadSnapshot or StorageError, as do `verifiedHeader` and
 * `readBatches`.
 */
export async function readHeader(files: Readable, backup: Parts): Promise<RegistryHeader> {
  const content = contentOf(files, backup);
  try {
    const { done, value } = await framesOf(content).next();
    return headerOf(done ? undefined : value);
  } finally {
    await content.return(undefined);
  }
}

/** Reads the whole file to verify its checksum. */
export async function verifiedHeader(files: Readable, backup: Parts): Promise<RegistryHeader> {
  let first: Uint8Array | undefined;
  for await (const frame of framesOf(contentOf(files, backup))) first ??= frame;
  return headerOf(first);
}

/** The index of a part, and the checksum of the previous one in base64. */
export type PartStart = readonly [part: number, checksum: string];

/** Between two parts, this yields the place from which another reader can continue. */
export async function* readBatches(
  files: Readable,
  { parts }: Parts,
  extent: 'tenants' | 'all',
  [first, checksum]: PartStart = [0, ''],
): AsyncGenerator<RegistryBatch & { readonly next?: PartStart }> {
  let isHeader = first === 0;
  let isPastExtent = false;
  let previous: Uint8Array = base64Decode(checksum);
  for (let part = first; part < parts.length && !isPastExtent; part += 1) {
    if (part > first) yield { next: [part, base64Encode(previous)] };
    const frames = framesOf(files.read(parts[part] as string), previous, part < parts.length - 1);
    let frame = await frames.next();
    for (; !frame.done; frame = await frames.next(), isHeader = false) {
      // The rest of the part is still read, for its checksum.
      if (isHeader || isPastExtent) continue;
      const batch = decodeFrame(frame.value) as RegistryBatch;
      isPastExtent = extent === 'tenants' && batch.used !== undefined;
      if (!isPastExtent) yield batch;
    }
    previous = frame.value;
  }
}

function headerOf(frame: Uint8Array | undefined): RegistryHeader {
  const header = (frame && decodeFrame(frame)) as RegistryHeader | undefined;
  if (header?.format === registryFormat) return header;
  throw new BadSnapshot('the file is corrupt, or was written by a newer version of Quorate');
}

const secretsSchema: v.GenericSchema<Secrets> = v.object({
  signingKeys: v.array(v.tuple([v.string(), v.string()])),
  operatorTokens: v.string(),
});

/** Throws BadSnapshot. */
export function decodeSecrets(plain: Uint8Array): Secrets {
  const secrets = decodeFrame(plain);
  if (v.is(secretsSchema, secrets)) return secrets;
  throw new BadSnapshot('its secrets are invalid, or were written by a newer version of Quorate');
}

function decodeFrame(frame: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(frame));
  } catch {
    throw new BadSnapshot('the file is corrupt: it contains invalid JSON');
  }
}
