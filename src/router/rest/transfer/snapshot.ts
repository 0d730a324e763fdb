/**
 * GET /v1/snapshot downloads a tenant as one file, and POST /v1/restore creates a tenant from such
 * a file. Both stream, and keep one chunk in memory. src/backup/format.ts describes the file.
 */

import { BadSnapshot, callBytes, framesOf } from '../../../backup/format.ts';
import { inBatches } from '../../../backup/parts.ts';
import { foundingSlots } from '../../../common/protocol/limits.ts';
import { spelled } from '../../../common/settings/variable-names.ts';
import type { PointInTime } from '../../../common/util/parse-time.ts';
import { awaitVoters, expectedVoters, growRestored } from '../../../control/members/restored.ts';
import type { Outage } from '../../../control/node-control.ts';
import type { Founders } from '../../../control/rows/record.ts';
import { type Replaced, revisionAbove } from '../../../control/tenants/fence.ts';
import { founderLostReason, reachableSize, receiverOf } from '../../../control/tenants/founders.ts';
import { missingMembers } from '../../../control/tenants/outage.ts';
import { TimeIsUp } from '../../../group/deadline.ts';
import { groupSize, type KeepAlive } from '../../../group/env.ts';
import { type OpenBackup, openBackup } from '../../../group/snapshot/read.ts';
import {
  abandonTransfer,
  randomId,
  type SendResult,
  sendSnapshot,
  type Transfer,
} from '../../../group/snapshot/write.ts';
import { streamBytes } from '../../http/byte-stream.ts';
import { BrokenOff, Upload } from '../../http/upload.ts';
import { requireTenant } from '../../require-tenant.ts';
import { addRevision, type Call, json } from '../../routing/call.ts';
import { flag, integer, type QueryOf } from '../../routing/params.ts';
import { problem, Refusal, storeRefusal } from '../../routing/problems.ts';
import { sourceRevisionOf } from '../history/at.ts';

export const restoreQuery = { bump_revision: integer(0, 1e13), replace: flag };

export const replacingDenied = () =>
  `replacing a tenant requires ${spelled('API_TOKEN')}, or an operator token with tenants:write`;

const noStore = { 'cache-control': 'no-store, no-transform' };

/** `at` selects an earlier state of the keys. Null selects the current state. */
export async function takeSnapshot(
  call: Call,
  at: PointInTime | null,
  keepGoing: KeepAlive,
): Promise<Response> {
  await requireTenant(call);
  const past = await sourceRevisionOf(call, at);
  const backup = await openBackup(call, past ?? 0);
  if (!backup.ok) throw storeRefusal(backup.error, false, backup.detail);
  const { revision } = backup;
  const headers = {
    ...noStore,
    'content-type': 'application/octet-stream',
    'content-disposition': `attachment; filename="${call.tenant}-${revision}.snapshot"`,
    ...addRevision({}, call.tenant, revision),
  };
  const { response, done } = streamBytes(call.request, headers, fileOf(backup));
  keepGoing(done.then(() => backup.close()));
  return response;
}

async function* fileOf(backup: OpenBackup): AsyncGenerator<Uint8Array> {
  yield* backup.content();
  yield backup.checksum();
}

/** The source of a snapshot: a request body, or a stored backup. */
export interface SnapshotSource {
  /** The snapshot's frames. */
  readonly frames: AsyncIterable<Uint8Array>;
  /** A warning for the response, if the restore succeeds. */
  readonly warning?: string | undefined;
  refuse(failureResponse: Response): Response | Promise<Response>;
}

/** Throws Refusal if there is no body. */
export function uploadOf({ body }: Request): SnapshotSource {
  if (body === null)
    throw new Refusal('bad-snapshot', 'send the snapshot file as the request body');
  const upload = new Upload(body);
  return {
    frames: framesOf(upload.pieces()),
    refuse: (failureResponse) => upload.refuse(failureResponse),
  };
}

/**
 * Hooks that run before and after the restored group is initialized, and that register it under its
 * name.
 */
export interface RestoreHooks {
  beforeBirth(): Promise<void>;
  afterBirth(): Promise<void>;
  /** The tenant that `afterBirth` has replaced. */
  readonly replaced?: Replaced | undefined;
  /** True if the group has replaced a tenant but may not accept requests yet. */
  readonly mayBeClosed?: boolean;
  /** True if the group has its name, but could not be registered. */
  readonly isImplicit?: boolean;
  /** Both are set if the group starts while a node is down. */
  readonly outage?: Outage | null;
  readonly founders?: Founders | undefined;
}

const noHooks: RestoreHooks = { beforeBirth: async () => {}, afterBirth: async () => {} };

export async function restoreTenant(
  call: Call,
  source: SnapshotSource,
  query: QueryOf<typeof restoreQuery>,
  keepGoing: KeepAlive,
  hooks: RestoreHooks = noHooks,
): Promise<Response> {
  if (query.replace && hooks === noHooks)
    return source.refuse(problem('permission-denied', replacingDenied()));
  const group = hooks.founders?.groupId ?? randomId();
  // A failed attempt is cleaned up even if the client has disconnected.
  const work = send(call, group, source, query.bump_revision ?? 0, hooks);
  keepGoing(work.catch(() => {}));
  const restored = await work.catch(errorResponse);
  if (!(restored instanceof Response) && restored.kind === 'done')
    return addMembers(call, group, restored.revision, hooks, source.warning);
  return source.refuse(restored instanceof Response ? restored : failureResponse(restored, hooks));
}

/** The source cannot be read twice, so the transfer is never resumed. */
async function send(
  { env, tenant }: Call,
  group: string,
  source: SnapshotSource,
  bump: number,
  hooks: RestoreHooks,
): Promise<SendResult<Transfer>> {
  const slot = receiverOf(hooks.founders);
  let hasBegun = false;
  async function* batches() {
    hasBegun = true;
    for await (const frames of inBatches(source.frames, callBytes)) yield { frames, next: {} };
  }
  const finish = () => hooks.beforeBirth().then(() => ({ bumpRevision: BigInt(bump) }));
  let result: SendResult<Transfer> | undefined;
  try {
    result = await sendSnapshot(
      env,
      tenant,
      { group, sent: 0 },
      { batches: batches(), finish },
      slot,
    );
  } finally {
    const mayBeFounded = result?.kind === 'unavailable' && result.cause === 'unconfirmed';
    if (hasBegun && result?.kind !== 'done' && !mayBeFounded)
      await abandonTransfer(env, tenant, group, slot);
  }
  if (result.kind === 'done') await hooks.afterBirth();
  return result;
}

function errorResponse(error: unknown): Response {
  if (error instanceof TimeIsUp) return problem('request-timeout', 'the upload stalled');
  if (error instanceof BadSnapshot || error instanceof BrokenOff)
    return problem('bad-snapshot', error.message);
  throw error;
}

const unregistered = (name: string) =>
  `the registry is unavailable, so the tenant may not be registered; to register it, run: quorate tenants create ${name} --adopt`;

/** The restored group has one member. A tenant with a record gets the others from its job. */
async function addMembers(
  call: Call,
  group: string,
  loaded: number,
  hooks: RestoreHooks,
  sourceWarning: string | undefined,
): Promise<Response> {
  const { replaced, outage, isImplicit } = hooks;
  const warningWith = (more?: string) =>
    [sourceWarning, isImplicit && unregistered(call.tenant), more].filter(Boolean).join('; ') ||
    undefined;
  const revision = Math.max(loaded, replaced ? revisionAbove(replaced) : 0);
  const { env, tenant, request } = call;
  const size = groupSize(env, tenant);
  const headers = addRevision({ ...noStore }, tenant, revision);
  const restored = {
    group,
    revision,
    voters: [receiverOf(hooks.founders) ?? foundingSlots[0]],
    replaced,
    warning: warningWith(),
  };
  if (hooks.mayBeClosed) {
    const detail = 'the tenant does not accept requests yet; see GET /admin/jobs';
    return json({ ...restored, wanted: restored.voters, detail }, headers, 202);
  }
  if (size === 1) return json(restored, headers, 201);
  const obstacle =
    hooks === noHooks || isImplicit ? await growRestored(env, tenant, size) : undefined;
  const wanted = expectedVoters(env, tenant, size);
  const count = Math.min(size, wanted.length);
  const reachable = Math.min(count, outage ? reachableSize(env, tenant, outage) : count);
  const isWanted = () => !obstacle && !request.signal?.aborted;
  const voters = await awaitVoters(env, tenant, reachable, isWanted);
  const missing =
    outage && missingMembers({ name: 'the tenant', size: count }, voters.length, outage);
  const warning = warningWith(missing?.warning);
  if (voters.length >= reachable) return json({ ...restored, voters, warning }, headers, 201);
  const detail = obstacle ?? 'the other members are still being added; see GET /admin/jobs';
  return json({ ...restored, wanted, detail }, headers, 202);
}

function failureResponse(
  result: Exclude<SendResult<Transfer>, { kind: 'done' }>,
  { founders }: RestoreHooks,
): Response {
  switch (result.kind) {
    case 'occupied':
      if (founders) return problem('not-ready', founderLostReason('the tenant'));
      return problem(
        'tenant-exists',
        `the tenant already exists; if a read has just created it, retry. Otherwise restore the snapshot under a different name, or replace the tenant with --replace (replace=1), which requires ${spelled('API_TOKEN')}`,
      );
    case 'corrupt':
      return problem('bad-snapshot', result.detail);
    case 'unavailable':
      if (result.cause === 'unconfirmed')
        return problem('commit-timeout', result.detail, { outcome: 'unknown' });
      return problem(
        result.cause === 'unreachable' ? 'not-ready' : 'internal-error',
        result.detail,
      );
    default:
      return problem(
        'precondition-failed',
        'another restore has started, or the uploaded data was lost; retry the restore',
      );
  }
}
