/**
 * GET /v1/snapshot: a tenant as one file. POST /v1/restore: a new tenant from such a file. Both
 * stream, and keep one chunk in memory. src/backup/format.ts describes the file.
 */

import { create } from '@bufbuild/protobuf';
import { steadyMs } from '../../api/clock.ts';
import { etcdErrors } from '../../api/errors.ts';
import { RestoreReply_Outcome as Outcome } from '../../api/gen/backup_pb.js';
import { ChangeMembershipSchema } from '../../api/gen/member_pb.js';
import { foundingPlaces } from '../../api/limits.ts';
import type { Moment } from '../../api/time-text.ts';
import { BadSnapshot, framesOf } from '../../backup/format.ts';
import { askGroup } from '../../group/ask.ts';
import { operator } from '../../group/credentials.ts';
import { startDeadline, TimeIsUp } from '../../group/deadline.ts';
import { groupSize, type KeepGoing } from '../../group/env.ts';
import { type OpenBackup, openBackup } from '../../group/snapshot/read.ts';
import { type Restored, restoreFrom } from '../../group/snapshot/write.ts';
import { streamBytes } from '../http/byte-stream.ts';
import { BrokenOff, Upload } from '../http/upload.ts';
import { revisionToTake } from './at.ts';
import { type Call, json } from './call.ts';
import { integer, type QueryOf } from './params.ts';
import { problem, Refusal, storeRefusal } from './problems.ts';

export const restoreQuery = { bump_revision: integer(0, 1e13) };

/** New members receive the whole state before they vote. They have so many minutes for it. */
const growAttempts = 15;
const growTimeoutMs = 60_000;
const growPauseMs = 1_000;
const noStore = { 'cache-control': 'no-store, no-transform' };

/** `at`: the keys as they were then; null: as they are. */
export async function takeSnapshot(
  call: Call,
  at: Moment | null,
  keepGoing: KeepGoing,
): Promise<Response> {
  const past = await revisionToTake(call, at);
  const backup = await openBackup(call, past ?? 0);
  if (!backup.ok) throw storeRefusal(backup.error, false, backup.detail);
  const { revision } = backup;
  const headers = {
    ...noStore,
    'content-type': 'application/octet-stream',
    'content-disposition': `attachment; filename="${call.tenant}-${revision}.snapshot"`,
    'kv-revision': String(revision),
  };
  const { response, done } = streamBytes(call.request, headers, fileOf(backup));
  keepGoing(done.then(() => backup.close()));
  return response;
}

async function* fileOf(backup: OpenBackup): AsyncGenerator<Uint8Array> {
  yield* backup.content();
  yield backup.checksum();
}

/** Where a snapshot comes from: the body of a request, or a backup that the service has. */
export interface Source {
  /** Of the snapshot. */
  readonly frames: AsyncIterable<Uint8Array>;
  refuse(refusal: Response): Response | Promise<Response>;
}

/** Throws Refusal if there is no body. */
export function uploadOf({ body }: Request): Source {
  if (body === null)
    throw new Refusal('bad-snapshot', 'send the snapshot file as the request body');
  const upload = new Upload(body);
  return { frames: framesOf(upload.pieces()), refuse: (refusal) => upload.refuse(refusal) };
}

/** What else has to be done for a restored group. */
export interface Naming {
  beforeBirth(): Promise<void>;
  /** Null: done. Otherwise the answer. */
  afterBirth(): Promise<Response | null>;
}

const unnamed: Naming = { beforeBirth: async () => {}, afterBirth: async () => null };

export async function restoreTenant(
  call: Call,
  source: Source,
  query: QueryOf<typeof restoreQuery>,
  keepGoing: KeepGoing,
  naming: Naming = unnamed,
): Promise<Response> {
  const bump = query.bump_revision ?? 0;
  const { env, tenant } = call;
  // A failed attempt is cleaned up even if the client has disconnected.
  const work = restoreFrom(source.frames, env, tenant, bump, () => naming.beforeBirth()).then(
    async (restored) => (restored.kind === 'done' && (await naming.afterBirth())) || restored,
  );
  keepGoing(work.catch(() => {}));
  const restored = await work.catch(faultOf);
  if (!(restored instanceof Response) && restored.kind === 'done')
    return grown(call, restored.group, restored.revision);
  return source.refuse(restored instanceof Response ? restored : refusal(restored));
}

function faultOf(error: unknown): Response {
  if (error instanceof TimeIsUp) return problem('request-timeout', 'the upload stalled');
  if (error instanceof BadSnapshot || error instanceof BrokenOff)
    return problem('bad-snapshot', error.message);
  throw error;
}

/** The restored group has one member; this adds the others. */
async function grown(call: Call, group: string, revision: number): Promise<Response> {
  const wanted = foundingPlaces.slice(0, groupSize(call.env));
  const missing = wanted.length === 1 ? null : await grow(call, wanted);
  const headers = { ...noStore, 'kv-revision': String(revision) };
  if (missing === null) return json({ group, revision, voters: wanted }, headers, 201);
  const body = { group, revision, voters: [foundingPlaces[0]], wanted, detail: missing };
  return json(body, headers, 202);
}

/** null: all of them are voters. Otherwise the reason why some are not. */
async function grow(call: Call, voters: number[]): Promise<string | null> {
  const { env, tenant, request } = call;
  const value = create(ChangeMembershipSchema, { voters, stepwise: true });
  let why = 'the client disconnected';
  for (let attempt = 0; attempt < growAttempts && !request.signal?.aborted; attempt += 1) {
    const deadline = startDeadline(growTimeoutMs, steadyMs());
    // The users of the snapshot are in force already, but the caller needs no right of theirs.
    const answer = await askGroup({
      ...{ env, tenant, credentials: operator, kind: 'write', deadline },
      op: { case: 'changeMembership', value },
    });
    if (answer.ok) return null;
    why = `${attempt} ${etcdErrors[answer.error].message} ${answer.detail}`.trimEnd();
    await new Promise((resolve) => setTimeout(resolve, growPauseMs));
  }
  return why;
}

function refusal(restored: Exclude<Restored, { kind: 'done' }>): Response {
  const { detail } = restored;
  if (restored.kind === 'unknown') return problem('commit-timeout', detail, { outcome: 'unknown' });
  switch (restored.outcome) {
    case Outcome.BORN:
      return problem(
        'tenant-exists',
        'the tenant already exists (even a read can create it); restore the snapshot under a different name',
      );
    case Outcome.UNREACHABLE:
      return problem('not-ready', `one of the initial members is unreachable. ${detail}`.trimEnd());
    case Outcome.FORGOTTEN:
      return problem(
        'precondition-failed',
        'another restore has started, or the uploaded data was lost; retry the restore',
      );
    case Outcome.UNREADABLE:
      return problem('bad-snapshot', detail);
    default:
      return problem('internal-error', 'member 1 runs an incompatible version');
  }
}
