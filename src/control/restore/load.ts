/** Sends a stored backup to a tenant's first member, and reads the API tokens in it. */

import { framesOfChain } from '../../backup/chain.ts';
import { BadSnapshot } from '../../backup/format.ts';
import { inBatches } from '../../backup/parts.ts';
import type { Backup } from '../../backup/saved.ts';
import type { CreateToken, TenantSettings } from '../../common/gen/tenant_pb.js';
import { revisionFloor, revisionsPerMs } from '../../common/keys/revision-floor.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { type SendResult, sendSnapshot } from '../../group/snapshot/write.ts';
import { decryptTokens, encryptedTokensIn } from '../backups/tokens.ts';
import type { ControlEnv } from '../env.ts';
import type { Transfer } from '../rows/tenant-restore.ts';
import type { UsableBackup } from './choice.ts';

/** Several tenants are loaded at once, in an isolate of 128 MB. */
const batchBytes = 1024 * 1024;

export interface LoadSpec {
  readonly env: ControlEnv;
  /** The id of the tenant that was backed up, and the id that receives the backup. */
  readonly from: TenantId;
  readonly into: TenantId;
  readonly settings: TenantSettings | undefined;
  readonly fitsByDefault: boolean;
  readonly runsTasks: boolean;
  readonly hasTime: () => boolean;
}

export type LoadResult =
  | Exclude<SendResult<Transfer>, { kind: 'done' }>
  /** `tokens` is null if the backup has none that this deployment can decrypt. */
  | (Extract<SendResult<Transfer>, { kind: 'done' }> & { readonly tokens: number | null });

/**
 * The result is `corrupt` only if the files themselves prove it. A member also rejects intact data, for
 * example that of a newer version, and an older backup is no remedy for that. Throws StorageError.
 */
export async function loadBackup(
  load: LoadSpec,
  stored: UsableBackup,
  transfer: Transfer,
): Promise<LoadResult> {
  const { env, from, into, settings, fitsByDefault, runsTasks, hasTime } = load;
  const encrypted: Uint8Array[] = [];
  let tokens = null as CreateToken[] | null;
  let read = transfer.before;
  let start = { part: transfer.part, before: read };
  const onPart = (part: number) => {
    if (part > start.part) start = { part, before: read };
  };
  async function* unsent() {
    const { files, chain } = stored;
    for await (const frame of framesOfChain(files, chain, { part: transfer.part, onPart })) {
      encrypted.push(...encryptedTokensIn(frame));
      read += 1;
      if (read > transfer.sent) yield frame;
    }
  }
  async function* batches() {
    for await (const frames of inBatches(unsent(), batchBytes)) yield { frames, next: start };
  }
  const finish = async () => {
    tokens = await decrypt(env, from, encrypted);
    const bumpRevision = BigInt(bumpOf(stored.backup, dateMs()));
    return {
      bumpRevision,
      tokens: tokens ?? [],
      fitsByDefault,
      runsTasks,
      ...(settings && { settings }),
    };
  };
  try {
    const result = await sendSnapshot(env, into, transfer, { batches: batches(), finish, hasTime });
    if (result.kind === 'done') return { ...result, tokens: tokens?.length ?? null };
    if (result.kind !== 'corrupt') return result;
    await verifyUpTo(stored, transfer.part, start.part);
    const detail = `${stored.backup.name} is intact, but the tenant's member rejected it (${result.detail}); if a newer version of Quorate wrote it, upgrade`;
    return { kind: 'unavailable', cause: 'incompatible', detail, progress: transfer };
  } catch (error) {
    if (error instanceof BadSnapshot) return { kind: 'corrupt', detail: error.message };
    throw error;
  }
}

/** Each part ends with a checksum, so reading stops when a part after `last` begins. Throws BadSnapshot. */
async function verifyUpTo(
  { files, chain }: UsableBackup,
  first: number,
  last: number,
): Promise<void> {
  let current = first;
  const onPart = (part: number) => {
    current = part;
  };
  for await (const _ of framesOfChain(files, chain, { part: first, onPart }))
    if (current > last) return;
}

/** The tokens are at the end of a backup. Throws BadSnapshot or StorageError. */
export async function tokensIn(env: ControlEnv, id: TenantId, { files, chain }: UsableBackup) {
  const from = { part: (chain[0]?.parts.length ?? 1) - 1, onPart: () => {} };
  const encrypted: Uint8Array[] = [];
  for await (const frame of framesOfChain(files, chain, from))
    encrypted.push(...encryptedTokensIn(frame));
  return decrypt(env, id, encrypted);
}

async function decrypt(env: ControlEnv, id: TenantId, encrypted: readonly Uint8Array[]) {
  const found = encrypted.length > 0 ? await decryptTokens(env, id, encrypted) : null;
  return Array.isArray(found) ? found : null;
}

/** A revision that was bumped by hand may be above the floor. It rises at the same rate. */
export function bumpOf(
  { revision, atMs }: Pick<Backup, 'revision' | 'atMs'>,
  nowMs: number,
): number {
  return Math.max(1, revisionFloor(nowMs) - revision, revisionsPerMs * (nowMs - atMs));
}
