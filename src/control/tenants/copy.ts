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
import { operator } from '../../router/auth/credentials.ts';
import { BackupLost, closeSnapshot, openSnapshot, readPart } from '../../group/snapshot/read.ts';
import { chunksFrom, randomId, Silence, sendStep } from '../../group/snapshot/write.ts';
import { remainingMs } from '../../group/deadline.ts';
import { type Asker, commit, dueKey, tenantKey } from '../registry.ts';
import { groupStatus } from '../../group/status.ts';
import { Refusal, storeRefusal } from '../../router/rest/problems.ts';
import { type Copy, envFor, type Kept, type Tenant } from './record.ts';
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
 * The record once the group has all keys, with one member. Null: not yet. Throws Refusal if that
 * can never be; the record is gone then.
 */
export async function copyKeys(asker: Asker, kept: Kept): Promise<Kept | null> {
  const { copy } = kept;
  if (!copy || copy.isWhole) return kept;
  if (copy.stream) return goOn(asker, kept, copy, copy.stream);
  const stream = await open(asker, kept, copy);
  // The record has it before anything is sent, so two requests do not send two snapshots.
  const begun = stream && (await writeRecord(asker, kept, { ...kept, copy: { ...copy, stream } }));
  return begun && goOn(asker, begun, copy, stream as Stream);
}

/** Null: somebody does not answer. */
async function open(asker: Asker, kept: Kept, { from, revision }: Copy): Promise<Stream | null> {
  const opened = await openSnapshot(sourceOf(asker, from), revision);
  if (opened.ok) {
    const { id, place } = opened;
    return { id, place, group: randomId(), cursor: '', sent: 0 };
  }
  if (!lasting.has(opened.error)) return null;
  await giveUp(asker, kept);
  throw storeRefusal(opened.error, false, opened.detail);
}

async function goOn(asker: Asker, kept: Kept, copy: Copy, begun: Stream): Promise<Kept | null> {
  const { tenant } = kept;
  const stream = await send(asker, tenant, copy, begun);
  if (stream === begun) return null;
  if (stream === 'used') {
    await giveUp(asker, kept);
    throw new Refusal('tenant-exists', `${tenant.name} was used meanwhile`);
  }
  if (stream === 'done') {
    const whole = { ...copy, isWhole: true, stream: null } as const;
    return writeRecord(asker, kept, { ...kept, copy: whole, isResizing: tenant.size > 1 });
  }
  // Whoever has called this has no more time. The members of the registry go on then.
  const due = dueKey(dateMs() + (stream ? reserveMs : pauseMs), tenant.id);
  await writeRecord(asker, kept, { ...kept, copy: { ...copy, stream }, due });
  return null;
}

/** How far it has come; null: it has to begin anew; `used`: the tenant has other data. */
async function send(
  asker: Asker,
  tenant: Tenant,
  { from }: Copy,
  begun: Stream,
): Promise<Stream | 'done' | 'used' | null> {
  const source = sourceOf(asker, from);
  let stream = begun;
  try {
    while (stream.cursor !== null) {
      if (remainingMs(asker.deadline) < reserveMs) return stream;
      const { place, cursor, sent } = stream;
      if (cursor === '') await step(asker, tenant, stream, { case: 'begin', value: true });
      const asked = { id: stream.id, cursor, bytes: partBytes };
      const { chunks, next = null } = await readPart(source, place, asked);
      if (chunks.length > 0)
        await step(asker, tenant, stream, { case: 'chunk', value: chunksFrom(sent, chunks) });
      stream = { ...stream, cursor: next, sent: sent + chunks.length };
    }
    const value = { $typeName: 'quorate.v1.RestoreCommit' as const, chunks: stream.sent };
    await step(asker, tenant, stream, { case: 'commit', value: { ...value, bumpRevision: 0n } });
    await closeSnapshot(source, stream.place, stream.id);
    return 'done';
  } catch (error) {
    if (error instanceof Silence) return stream;
    if (error instanceof NotTaken && error.outcome === Outcome.BORN)
      return (await isCopied(asker, tenant)) ? 'done' : 'used';
    if (error instanceof BackupLost || error instanceof NotTaken) return null;
    throw error;
  }
}

/**
 * The group that is there was born of another snapshot for this copy: nobody else founds a group for a
 * name that is being created, unless every name is a tenant.
 */
async function isCopied({ env }: Asker, { id }: Tenant): Promise<boolean> {
  const { members } = await groupStatus(env, id);
  return env.OPEN_TENANTS !== 'true' && members.some((one) => 'born' in one && one.born);
}

/** Throws NotTaken and Silence. */
async function step(
  { env }: Asker,
  tenant: Tenant,
  { group }: Stream,
  one: RestoreRequest['step'],
): Promise<void> {
  const { outcome } = await sendStep(envFor(env, tenant), tenant.id, group, one);
  if (outcome !== Outcome.DONE) throw new NotTaken(outcome);
}

/** No group was born, so nothing of the tenant is left but its record. */
async function giveUp(asker: Asker, { tenant, due, modRevision }: Kept): Promise<void> {
  const key = tenantKey(tenant.name);
  const drop = due === null ? [key] : [key, due];
  await commit(asker, { unchanged: [[key, modRevision]], put: [], drop });
}

function sourceOf({ env, deadline }: Asker, tenant: TenantId) {
  return { env, tenant, deadline, credentials: operator };
}
