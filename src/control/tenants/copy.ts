/**
 * Fills a new tenant with the keys of another one: a snapshot of that one goes to place 1 of the new
 * tenant, part by part, and a group is born of it.
 *
 * The record of the new tenant says how far this is, so whoever repairs it goes on there. The same part
 * may be sent again, because a snapshot always gives the same chunks. If the snapshot is lost, another
 * one begins at the same revision.
 */
import { dateMs } from '../../api/clock.ts';
import type { EtcdErrorName } from '../../api/errors.ts';
import { RestoreReply_Outcome as Outcome, type RestoreRequest } from '../../api/gen/backup_pb.js';
import type { TenantId } from '../../api/member.ts';
import { operator } from '../../group/credentials.ts';
import { remainingMs } from '../../group/deadline.ts';
import { BackupLost, closeSnapshot, openSnapshot, readPart } from '../../group/snapshot/read.ts';
import { chunksFrom, randomId, Silence, sendStep } from '../../group/snapshot/write.ts';
import { groupStatus } from '../../group/status.ts';
import { type ControlContext, commit, dueKey, tenantKey } from '../registry.ts';
import { SourceError, TenantError } from './errors.ts';
import { type Copy, envFor, type Tenant, type TenantRecord } from './record.ts';
import { writeRecord } from './records.ts';

/** What is left of the time then is for the record. */
const reserveMs = 5_000;
/** Before another snapshot is sent. */
const pauseMs = 60_000;

/** Neighbours in the same process wait longer for larger parts. */
const partBytes = 1024 * 1024;

type Stream = NonNullable<Copy['stream']>;

/** These stay as they are, however often the copy begins. */
const lasting: ReadonlySet<EtcdErrorName> = new Set([
  ...(['Compacted', 'FutureRev', 'TenantDeleted'] as const),
]);

/** Place 1 has not taken the step. */
class NotTaken extends Error {
  readonly outcome: Outcome;
  constructor(outcome: Outcome) {
    super(Outcome[outcome]);
    this.outcome = outcome;
  }
}

/**
 * The record once the group has all keys, with one member. Null: not yet. Throws TenantError if that
 * can never be; the record is gone then.
 */
export async function copyKeys(
  context: ControlContext,
  record: TenantRecord,
): Promise<TenantRecord | null> {
  const { copy } = record;
  if (!copy || copy.isWhole) return record;
  if (copy.stream) return goOn(context, record, copy, copy.stream);
  const stream = await open(context, record, copy);
  // The record has it before anything is sent, so two requests do not send two snapshots.
  const begun =
    stream && (await writeRecord(context, record, { ...record, copy: { ...copy, stream } }));
  return begun && goOn(context, begun, copy, stream as Stream);
}

/** Null: somebody does not answer. */
async function open(
  context: ControlContext,
  record: TenantRecord,
  { from, revision }: Copy,
): Promise<Stream | null> {
  const opened = await openSnapshot(sourceOf(context, from), revision);
  if (opened.ok) {
    const { id, place } = opened;
    return { id, place, group: randomId(), cursor: '', sent: 0 };
  }
  if (!lasting.has(opened.error)) return null;
  await giveUp(context, record);
  throw new SourceError(opened);
}

async function goOn(
  context: ControlContext,
  record: TenantRecord,
  copy: Copy,
  begun: Stream,
): Promise<TenantRecord | null> {
  const { tenant } = record;
  const stream = await send(context, tenant, copy, begun);
  if (stream === begun) return null;
  if (stream === 'used') {
    await giveUp(context, record);
    throw new TenantError('exists', `${tenant.name} was used meanwhile`);
  }
  if (stream === 'done') {
    const whole = { ...copy, isWhole: true, stream: null } as const;
    return writeRecord(context, record, { ...record, copy: whole, isResizing: tenant.size > 1 });
  }
  // Whoever has called this has no more time. The members of the registry go on then.
  const due = dueKey(dateMs() + (stream ? reserveMs : pauseMs), tenant.id);
  await writeRecord(context, record, { ...record, copy: { ...copy, stream }, due });
  return null;
}

/** How far it has come; null: it has to begin anew; `used`: the tenant has other data. */
async function send(
  context: ControlContext,
  tenant: Tenant,
  { from }: Copy,
  begun: Stream,
): Promise<Stream | 'done' | 'used' | null> {
  const source = sourceOf(context, from);
  let stream = begun;
  try {
    while (stream.cursor !== null) {
      if (remainingMs(context.deadline) < reserveMs) return stream;
      const { place, cursor, sent } = stream;
      if (cursor === '') await step(context, tenant, stream, { case: 'begin', value: true });
      const asked = { id: stream.id, cursor, bytes: partBytes };
      const { chunks, next = null } = await readPart(source, place, asked);
      if (chunks.length > 0)
        await step(context, tenant, stream, { case: 'chunk', value: chunksFrom(sent, chunks) });
      stream = { ...stream, cursor: next, sent: sent + chunks.length };
    }
    const value = { $typeName: 'quorate.v1.RestoreCommit' as const, chunks: stream.sent };
    await step(context, tenant, stream, { case: 'commit', value: { ...value, bumpRevision: 0n } });
    await closeSnapshot(source, stream.place, stream.id);
    return 'done';
  } catch (error) {
    if (error instanceof Silence) return stream;
    if (error instanceof NotTaken && error.outcome === Outcome.BORN)
      return (await isCopied(context, tenant)) ? 'done' : 'used';
    if (error instanceof BackupLost || error instanceof NotTaken) return null;
    throw error;
  }
}

/**
 * The group that is there was born of another snapshot for this copy: nobody else founds a group for a
 * name that is being created, unless every name is a tenant.
 */
async function isCopied({ env }: ControlContext, { id }: Tenant): Promise<boolean> {
  const { members } = await groupStatus(env, id);
  return env.OPEN_TENANTS !== 'true' && members.some((one) => 'born' in one && one.born);
}

/** Throws NotTaken and Silence. */
async function step(
  { env }: ControlContext,
  tenant: Tenant,
  { group }: Stream,
  one: RestoreRequest['step'],
): Promise<void> {
  const { outcome } = await sendStep(envFor(env, tenant), tenant.id, group, one);
  if (outcome !== Outcome.DONE) throw new NotTaken(outcome);
}

/** No group was born, so nothing of the tenant is left but its record. */
async function giveUp(
  context: ControlContext,
  { tenant, due, modRevision }: TenantRecord,
): Promise<void> {
  const key = tenantKey(tenant.name);
  const drop = due === null ? [key] : [key, due];
  await commit(context, { unchanged: [[key, modRevision]], put: [], drop });
}

function sourceOf({ env, deadline }: ControlContext, tenant: TenantId) {
  return { env, tenant, deadline, credentials: operator };
}
