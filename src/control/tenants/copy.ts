/**
 * Fills a new tenant with the keys of another one. A snapshot of the source is sent to the first member of
 * the new tenant, part by part, and a group is created from it.
 *
 * The new tenant's record stores the progress, so its job resumes there. The same part may be sent
 * again, because a snapshot always yields the same chunks. If the snapshot is lost, another one
 * begins at the same revision.
 */

import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import { operator } from '../../group/credentials.ts';
import { isOnRemovedNode } from '../../group/env.ts';
import { causeOf } from '../../group/result.ts';
import { BackupLost, closeSnapshot, openSnapshot, readPart } from '../../group/snapshot/read.ts';
import { randomId, type SendResult, sendSnapshot } from '../../group/snapshot/write.ts';
import { groupStatus, isInitialized } from '../../group/status.ts';
import { jobTimeMs } from '../agreed-time.ts';
import { hasTime, reserveMs, withOwnDeadline } from '../jobs/budget.ts';
import { dueKey, Paused, Unfinished } from '../jobs/job.ts';
import type { ControlContext } from '../registry.ts';
import { type Copy, envFor, type Tenant, type TenantRecord } from '../rows/record.ts';
import { dropRecord, writeRecord } from '../rows/records.ts';
import { SourceError, TenantError } from './errors.ts';
import { founderLostReason, receiverOf } from './founders.ts';

/** The size of one part of the snapshot. Larger parts would block other tenants in the same process for longer. */
const partBytes = 1024 * 1024;

type Stream = NonNullable<Copy['stream']>;

/** A retry cannot fix these errors. */
const permanentErrors: ReadonlySet<EtcdErrorName> = new Set([
  ...(['Compacted', 'FutureRev', 'TenantDeleted'] as const),
]);

/**
 * Returns the record once the group has all keys, with one member. Throws Unfinished until then. If
 * the copy can never finish, deletes the record and throws TenantError.
 */
export async function copyKeys(
  context: ControlContext,
  record: TenantRecord,
): Promise<TenantRecord> {
  const { copy } = record;
  if (!copy || copy.isWhole) return record;
  if (copy.stream) return continueCopy(context, record, copy, copy.stream);
  const stream = await open(context, record, copy);
  // The record gets the stream before anything is sent, so two requests do not send two snapshots.
  const started = await writeRecord(context, record, { ...record, copy: { ...copy, stream } });
  return continueCopy(context, started, copy, stream);
}

async function open(
  context: ControlContext,
  record: TenantRecord,
  { from, revision }: Copy,
): Promise<Stream> {
  const opened = await openSnapshot(sourceOf(context, from), revision);
  if (opened.ok) {
    const { id, place: slot } = opened;
    return { id, place: slot, group: randomId(), cursor: '', sent: 0 };
  }
  if (!permanentErrors.has(opened.error))
    throw new Unfinished(`cannot read ${from}: ${causeOf(opened)}`);
  await dropRecord(context, record);
  throw new SourceError(opened);
}

async function continueCopy(
  context: ControlContext,
  record: TenantRecord,
  copy: Copy,
  before: Stream,
): Promise<TenantRecord> {
  const { tenant } = record;
  const result = await send(context, tenant, copy, before);
  const own = withOwnDeadline(context);
  const save = (stream: Stream | null, due = record.due) =>
    writeRecord(own, record, { ...record, copy: { ...copy, stream }, due });
  switch (result.kind) {
    case 'done': {
      const completed = { ...copy, isWhole: true, stream: null } as const;
      return writeRecord(own, record, { ...record, copy: completed, isResizing: tenant.size > 1 });
    }
    case 'occupied':
      await dropRecord(own, record);
      if (copy.founders) throw new TenantError('not-ready', founderLostReason(tenant.name));
      throw new TenantError('exists', `${tenant.name} was used before the copy was complete`);
    case 'paused':
      await save(result.progress, dueKey(jobTimeMs(), tenant.id));
      throw new Paused(`the copy of ${copy.from} is in progress`);
    case 'unavailable': {
      const isProgress = result.progress.sent > before.sent;
      if (isProgress) await save(result.progress, dueKey(jobTimeMs() + reserveMs, tenant.id));
      throw new Unfinished(`the copy of ${copy.from} was interrupted: ${result.detail}`);
    }
    default: {
      await save(null);
      const reason = result.kind === 'corrupt' ? `rejected (${result.detail})` : 'lost';
      throw new Unfinished(`the snapshot of ${copy.from} was ${reason}, so the copy starts over`);
    }
  }
}

async function send(
  context: ControlContext,
  tenant: Tenant,
  copy: Copy,
  stream: Stream,
): Promise<SendResult<Stream>> {
  const source = sourceOf(context, copy.from);
  const env = envFor(context.env, tenant);
  const receiver = receiverOf(copy.founders);
  const { id, place: slot } = stream;
  async function* batches() {
    for (let { cursor } = stream; cursor !== null;) {
      const part = await readPart(source, slot, { id, cursor, bytes: partBytes });
      cursor = part.next ?? null;
      yield { frames: part.chunks, next: { cursor } };
    }
  }
  const frames = { batches: batches(), finish: async () => ({}), hasTime: () => hasTime(context) };
  try {
    const result =
      receiver !== undefined && isOnRemovedNode(env, tenant.id, receiver)
        ? occupied
        : await sendSnapshot(env, tenant.id, stream, frames, receiver);
    if (result.kind === 'done') await closeSnapshot(source, slot, id);
    return result.kind === 'occupied' && (await isCopied(context, tenant, copy)) ? copied : result;
  } catch (error) {
    if (error instanceof BackupLost) return { kind: 'lost' };
    throw error;
  }
}

const copied = { kind: 'done', revision: 0 } as const;
const occupied = { kind: 'occupied' } as const;

/**
 * Whether the existing group came from an earlier snapshot of this copy. Nothing else creates a
 * group for a name that is being created, unless OPEN_TENANTS is set, the ID is the name, and no
 * founder was appointed. Throws Unfinished.
 */
async function isCopied(
  { env }: ControlContext,
  { id, name }: Tenant,
  { founders }: Copy,
): Promise<boolean> {
  if (!founders && configOf(env).openTenants && id === name) return false;
  const { members } = await groupStatus(env, id);
  if (members.some(isInitialized)) return true;
  // An unreachable member may have the group. The caller must not drop the record then, or nothing would purge it.
  if (!founders && members.some((member) => 'error' in member))
    throw new Unfinished(`a member of ${id} is unreachable`);
  return false;
}

function sourceOf({ env, deadline }: ControlContext, tenant: TenantId) {
  return { env, tenant, deadline, credentials: operator };
}
