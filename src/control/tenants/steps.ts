/**
 * The steps that lead a tenant to what its record says. Each can be repeated, so a step that was
 * interrupted anywhere is simply done again.
 */

import { create, toBinary } from '@bufbuild/protobuf';
import { dateMs } from '../../api/clock.ts';
import { BirthQuestionSchema } from '../../api/gen/peer_pb.js';
import { foundingPlaces } from '../../api/limits.ts';
import { memberPaths, type TenantId } from '../../api/member.ts';
import { remainingMs, within } from '../../group/deadline.ts';
import { hasLeader } from '../../group/leader.ts';
import { memberStub } from '../../group/post.ts';
import { type ControlContext, commit, dueKey, RegistryError } from '../registry.ts';
import { endOfUse } from '../usage/daily.ts';
import { copyKeys } from './copy.ts';
import { deletedKey, envFor, type Tenant, type TenantRecord } from './record.ts';
import { firstDue, writeRecord } from './records.ts';
import { applySettings, resize } from './settings.ts';

/**
 * The result of a step, or `unfinished` if the registry does not answer. The record was written by
 * then, so the client must not be told that nothing has happened.
 */
export async function unlessCutOff<T>(step: Promise<T>, unfinished: T): Promise<T> {
  try {
    return await step;
  } catch (error) {
    if (error instanceof RegistryError) return unfinished;
    throw error;
  }
}

/**
 * Null: the step is not done yet, or another request has changed the record meanwhile. Throws TenantError if
 * the tenant cannot be created; its record is gone then.
 */
export async function finishCreation(
  context: ControlContext,
  begun: TenantRecord,
): Promise<Tenant | null> {
  const { tenant } = begun;
  const env = envFor(context.env, tenant);
  if (tenant.regions.length > 0 && !(await placeObjects({ ...context, env }, tenant.id)))
    return null;
  const record = await copyKeys(context, begun);
  if (record === null) return null;
  if (!(await hasLeader(env, tenant.id, Math.max(1, remainingMs(context.deadline))))) return null;
  if (!(await applySettings(context, tenant))) return null;
  const active: Tenant = { ...tenant, state: 'active' };
  if (!record.isResizing) return settle(context, record, active);
  // A copy begins with one member, which serves while the others come.
  const growing = { ...record, tenant: active, due: firstDue(active), copy: undefined };
  const served = await writeRecord(context, record, growing);
  return served && ((await unlessCutOff(finishChange(context, served), null)) ?? active);
}

/** The group has the settings and the size of the record in the end. Null: as above. */
export async function finishChange(
  context: ControlContext,
  record: TenantRecord,
): Promise<Tenant | null> {
  const { tenant, isResizing } = record;
  if (!(await applySettings(context, tenant))) return null;
  if (isResizing && !(await resize(context, tenant))) return null;
  return settle(context, record, tenant);
}

async function settle(
  context: ControlContext,
  record: TenantRecord,
  tenant: Tenant,
): Promise<Tenant | null> {
  const { growsWithNodes } = record;
  const settled = { tenant, due: null, isResizing: false, growsWithNodes, stateBefore: null };
  return (await writeRecord(context, record, settled)) && tenant;
}

/**
 * Closes the group of a deleted tenant, or begins to wipe it when its time to be undeleted is over.
 * False: not done yet, or another request has changed the record meanwhile.
 */
export async function finishDeletion(
  context: ControlContext,
  record: TenantRecord,
): Promise<boolean> {
  const { tenant } = record;
  const purgeAt = Date.parse(tenant.purge_at ?? tenant.created_at);
  if (dateMs() >= purgeAt) {
    const purging = await beginPurge(context, record);
    return purging !== null && finishPurge(context, purging);
  }
  if (!(await applySettings(context, tenant))) return false;
  const closed = { ...record, due: dueKey(purgeAt, tenant.id) };
  return (await writeRecord(context, record, closed)) !== null;
}

/**
 * From now on the tenant cannot be undeleted. `isAsked`: by the operator, and not because its time is
 * over. Null: another request has changed the record.
 */
export function beginPurge(
  context: ControlContext,
  record: TenantRecord,
  isAsked = false,
): Promise<TenantRecord | null> {
  const updated_at = new Date().toISOString();
  const tenant: Tenant = { ...record.tenant, state: 'purging', updated_at };
  const purging = {
    tenant,
    due: firstDue(tenant),
    isResizing: false,
    growsWithNodes: false,
    stateBefore: null,
  };
  const audit = ['tenant-purge', tenant.name, { id: tenant.id }] as const;
  return writeRecord(context, record, purging, isAsked ? { audit } : {});
}

/** False: some place has not been wiped yet, or another request has changed the record meanwhile. */
export async function finishPurge(
  context: ControlContext,
  { tenant, due, modRevision }: TenantRecord,
): Promise<boolean> {
  if (!(await wipePlaces(context, tenant.id))) return false;
  const key = deletedKey(tenant.id);
  const { unchanged, put } = await endOfUse(context, tenant.id);
  const drop = due === null ? [key] : [key, due];
  const change = { unchanged: [[key, modRevision] as const, ...unchanged], put, drop };
  return (await commit(context, change)) !== null;
}

/**
 * The founding places, and those that each place names: the group may have moved since. A place
 * that has been wiped still names them.
 */
export async function wipePlaces(
  { env, deadline }: ControlContext,
  id: TenantId,
): Promise<boolean> {
  const wipe = async (place: number) => {
    const reply = await memberStub(env, id, place).fetch(memberPaths.wipe, { method: 'POST' });
    if (reply.status !== 200) throw new Error(`place ${place} answered with ${reply.status}`);
    return (await reply.json()) as number[];
  };
  const asked = new Set<number>();
  for (let next: readonly number[] = foundingPlaces; next.length > 0; ) {
    for (const place of next) asked.add(place);
    const wiping = next.map((place) => within(remainingMs(deadline), () => wipe(place)));
    const answers = await Promise.allSettled(wiping);
    const named = answers.flatMap((one) => (one.status === 'fulfilled' ? one.value : []));
    if (answers.some(({ status }) => status === 'rejected')) return false;
    next = [...new Set(named)].filter((place) => !asked.has(place));
  }
  return true;
}

/**
 * An object stays where its first request created it. The members would create each other where the
 * deployment's variable says, so the router comes first. It asks whether the place was ever born.
 * False: some place did not answer.
 */
async function placeObjects({ env, deadline }: ControlContext, id: TenantId): Promise<boolean> {
  const ask = async (place: number) => {
    const question = create(BirthQuestionSchema, { isLook: true });
    const body = toBinary(BirthQuestionSchema, question) as Uint8Array<ArrayBuffer>;
    const init = { method: 'POST', body };
    const reply = await memberStub(env, id, place).fetch(memberPaths.birth, init);
    await reply.arrayBuffer();
  };
  const asked = foundingPlaces.map((place) => within(remainingMs(deadline), () => ask(place)));
  const answers = await Promise.allSettled(asked);
  return answers.every(({ status }) => status === 'fulfilled');
}
