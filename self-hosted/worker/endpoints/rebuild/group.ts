/** Recovers one group during the rebuild of a cluster (cluster.ts), or marks it as lost. */
import { create, toBinary } from '@bufbuild/protobuf';
import { BirthQuestionSchema } from '../../../../src/common/gen/peer_pb.js';
import { foundingSlots } from '../../../../src/common/protocol/limits.ts';
import {
  defaultTenant,
  isDefaultId,
  lostGroup,
  type MemberStatus,
  memberPaths,
  systemTenant,
  type TenantId,
  withHistory,
  withMetrics,
} from '../../../../src/common/protocol/member.ts';
import type { ControlEnv } from '../../../../src/control/env.ts';
import { Unfinished } from '../../../../src/control/jobs/job.ts';
import type { ControlContext } from '../../../../src/control/registry.ts';
import { readAnyRecord } from '../../../../src/control/rows/implicit.ts';
import { compare } from '../../../../src/control/rows/outdated.ts';
import { hasServed } from '../../../../src/control/rows/record.ts';
import { asIfCreated } from '../../../../src/control/tenants/missed.ts';
import { finishRecovery, prepareRecovery } from '../../../../src/control/tenants/recovery.ts';
import { dismissSurvivors } from '../../../../src/control/tenants/survivors.ts';
import { operator } from '../../../../src/group/credentials.ts';
import { remainingMs, withTimeout } from '../../../../src/group/deadline.ts';
import { memberStub } from '../../../../src/group/post.ts';
import {
  currentMembers,
  type GroupStatus,
  hasDeletionTombstone,
  queryTransitively,
} from '../../../../src/group/status.ts';
import { furtherSlots, isOnRemovedNode } from '../../../common/node-list.ts';
import { dropUnjoinedMembers } from '../../control/roster.ts';
import { rememberSize } from '../../control/sizes.ts';
import type { SizeSource } from '../../control/wanted-voters.ts';

const unavailable = (reason: string) => ({ isAvailable: false, text: `unavailable: ${reason}` });

/** `noted` are the slots that the nodes have listed. `newest` is meaningful only if all copies are of one group. */
export async function findCopies(env: ControlEnv, id: TenantId, noted: readonly number[] = []) {
  const first = new Set([...foundingSlots, ...furtherSlots(env), ...noted]);
  const found = await queryTransitively(env, id, [...first], {
    [withMetrics]: '1',
    [withHistory]: '1',
  });
  const members = found.filter(({ place }) => !isOnRemovedNode(env, id, place));
  const copies = currentMembers(members);
  const termOf = ({ metrics }: MemberStatus) => metrics?.lastTerm ?? 0;
  // A new member may not have received anything yet.
  const [newest] = copies
    .filter(({ lastIndex }) => lastIndex > 0)
    .sort((a, b) => termOf(b) - termOf(a) || b.lastIndex - a.lastIndex);
  return { status: { tenant: id, leader: null, members }, copies, newest };
}

/** Returns null if there is no such tenant. Throws if it has to be repeated. */
export async function rebuildGroup(
  context: ControlContext,
  id: TenantId,
  source: SizeSource,
  noted?: readonly number[],
) {
  const { env } = context;
  if (source.record?.tenant.state === 'purging') return null;
  const { status, copies, newest } = await findCopies(env, id, noted);
  const silent = status.members.find((member) => 'error' in member && !member.damage);
  if (silent)
    throw new Unfinished(`member ${silent.place} does not respond, and may be the newest`);
  const { record } = source;
  const missed =
    record && !record.replacement && compare(asIfCreated(record), { status, newest }) === 'closure'
      ? unavailable(
          `the registry has lost its deletion; ${newest ? 'delete it again, and undelete it if you need it' : 'purge it again'}`,
        )
      : null;
  const available = (text: string) => missed ?? { isAvailable: true, text };
  if (!newest) return missed ?? markAsLost(context, status, source);
  if (copies.some(({ groupId }) => groupId !== newest.groupId))
    return unavailable('earlier recoveries have left two groups; choose one with POST /v1/recover');
  const hasMajority = ({ voters, jointVoters = [voters] }: MemberStatus) =>
    jointVoters.every(
      (half) => 2 * copies.filter(({ place }) => half.includes(place)).length > half.length,
    );
  const recovery = await prepareRecovery(env, id, status);
  const finish = async () => {
    if (isDefaultId(id) && !newest.isDeleted) await dropUnjoinedMembers(context, id);
    const warning = recovery && id !== systemTenant && (await finishRecovery(env, recovery));
    if (warning) throw new Unfinished('the registry is unavailable');
  };
  if (hasMajority(newest)) {
    // An interrupted attempt may have recovered it.
    if (newest.givenUp) await finish();
    return available('has a quorum');
  }
  if (recovery?.isConfirmed === false) throw new Unfinished('the registry is unavailable');
  // A copy that has its deletion stays closed. Any other would reopen the group (consensus rule 19).
  if (!recovery && !newest.isDeleted)
    return unavailable(
      'it was deleted or replaced; purge it, or undelete it and use POST /v1/recover',
    );
  if (!source.record && id !== systemTenant && !isDefaultId(id))
    await rememberSize(context, id, newest);
  const request = { ...operator, group: newest.groupId ?? '', successor: null };
  const body = JSON.stringify({ ...request, isQuorumLost: !copies.some(hasMajority) });
  await post(context, id, newest.place, memberPaths.recover, body);
  const kept = await dismissSurvivors(env, status, { ...request, successor: newest.place });
  await finish();
  const notes = kept.map(
    ({ place, detail }) => `; member ${place} of group ${request.group} keeps its data (${detail})`,
  );
  return available(
    `recovered from member ${newest.place} on node ${newest.region}${notes.join('')}`,
  );
}

/** Leaves tombstones in the founding slots, which would otherwise create an empty group. */
async function markAsLost(
  context: ControlContext,
  { tenant, members }: GroupStatus,
  source: SizeSource,
) {
  const { record, isImplicit, target } = source;
  const hasTrace = members.some((slot) => 'error' in slot || slot.isLost || slot.voters.length > 0);
  const isUsedDefault =
    tenant === defaultTenant && (await readAnyRecord(context, tenant))?.tenant.id === tenant;
  const exists = record ? hasServed(record) : isImplicit || isUsedDefault || target || hasTrace;
  if (!exists || members.some(hasDeletionTombstone)) return null;
  const nowhere = { groupId: lostGroup.id, members: {} };
  const empty = currentMembers(members);
  const succession = { ...nowhere, givenUp: empty.map(({ groupId }) => groupId ?? '') };
  const body = toBinary(
    BirthQuestionSchema,
    create(BirthQuestionSchema, { ...nowhere, succession }),
  );
  // An operator may still recover a damaged member, or put back a lost file.
  const founding = members.filter(
    ({ place, damage, isLost }) => place <= foundingSlots.length && !damage && !isLost,
  );
  for (const { place } of [...empty, ...founding])
    await post(context, tenant, place, memberPaths.birth, body as Uint8Array<ArrayBuffer>);
  const damaged = members.filter(({ damage }) => damage);
  const notes = damaged.map(
    ({ place, groupId }) =>
      `. POST /v1/recover can try the stopped member ${place} of group ${groupId}`,
  );
  return unavailable(lostGroup.advice + notes.join(''));
}

function post(
  { env, deadline }: ControlContext,
  id: TenantId,
  slot: number,
  path: string,
  body: string | Uint8Array<ArrayBuffer>,
) {
  return withTimeout(remainingMs(deadline), async () => {
    const reply = await memberStub(env, id, slot).fetch(path, { method: 'POST', body });
    await reply.arrayBuffer();
    if (!reply.ok) throw new Unfinished(`member ${slot} returned status ${reply.status}`);
  });
}
