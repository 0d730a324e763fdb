/**
 * A lost database is never a new tenant. SQLite opens a missing or emptied file as a new database, and a file
 * without its write-ahead log as an older one. So a slot compares its database with a note that is stored
 * elsewhere (self-hosted/common/slot-notes.ts), and which is never ahead of what was durable.
 *
 * A slot that has lost data acts as if it had a tombstone. It writes nothing until its group adds it again, so
 * an operator can still put the file back, or accept the loss by deleting the note.
 */
import { create, fromJson, type JsonValue, toJson } from '@bufbuild/protobuf';
import {
  type MemberReply,
  type MemberRequest,
  Redirect_Reason,
} from '../../common/gen/member_pb.js';
import {
  type BirthAnswer,
  type Tombstone,
  Tombstone_Kind,
  TombstoneSchema,
} from '../../common/gen/peer_pb.js';
import { foundingSlots } from '../../common/protocol/limits.ts';
import type { Sql } from '../../kv/common/sql.ts';
import { fromWireConfiguration, toWireConfiguration } from '../codec.ts';
import { remedy } from '../damage/damaged-slot.ts';
import { survey } from '../damage/survey.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform, SlotNote } from '../platform.ts';
import { failure, redirect } from '../service/replies.ts';
import { type Identity, loadIdentity, noPlan } from '../storage/identity.ts';
import { LogStore } from '../storage/log-store.ts';
import { knownGroup, redirectToGroup } from './birth.ts';

/** The note for the slot's current state, or null if the slot knows of no group. */
export function noteOf(sql: Sql, member: LocalMember | null): SlotNote | null {
  const identity = loadIdentity(sql);
  const tombstone = member ? tombstoneOf(member) : identity?.tombstone;
  if (!identity || !tombstone) return null;
  const { incarnation, boot } = identity;
  const committed = member?.core.commitIndex ?? 0;
  return { incarnation, boot, committed, tombstone: toJson(TombstoneSchema, tombstone) };
}

function tombstoneOf({ birth, core }: LocalMember): Tombstone {
  const members = toWireConfiguration(core.configuration);
  return create(TombstoneSchema, { kind: Tombstone_Kind.LOST, groupId: birth.groupId, members });
}

/** The identity that replaces `stored` if the database has lost data, and otherwise null. */
export function identityAfterLoss(platform: Platform, stored: Identity | null): Identity | null {
  const note = platform.disk?.note;
  if (!note || (stored && !isOlder(platform.sql, stored, note))) return null;
  const noted = fromJson(TombstoneSchema, (note.tombstone ?? {}) as JsonValue, {
    ignoreUnknownFields: true,
  });
  const tombstone = note.tombstone ? noted : { ...noted, kind: Tombstone_Kind.LOST };
  const incarnation = platform.randomId();
  const boot = Math.max(note.boot ?? 0, stored?.boot ?? 0);
  return { incarnation, boot, birth: null, tombstone, plan: noPlan, leaderInstance: null };
}

function isOlder(sql: Sql, stored: Identity, note: SlotNote): boolean {
  const { incarnation, boot = 0, committed = 0 } = note;
  if (stored.tombstone?.kind === Tombstone_Kind.DELETED) return false;
  if (stored.boot < boot) return true;
  if (stored.incarnation !== incarnation) return false;
  if (!stored.birth) return !stored.tombstone;
  return new LogStore(sql).boot().last.index < committed;
}

/**
 * Redirects the router to the other members. If a majority has lost its data, the request fails.
 */
export async function replyAfterLoss(
  platform: Platform,
  request: MemberRequest,
  tombstone: Tombstone,
  query: (slots: readonly number[]) => Promise<Map<number, BirthAnswer | null>>,
): Promise<MemberReply> {
  const voters = tombstone.members?.voters.map(({ place: slot }) => slot) ?? [];
  const responses = await query([...foundingSlots, ...voters]);
  const liveGroup = knownGroup(
    [...responses.values()].filter((response) => response?.state.case === 'record'),
  );
  // A router first tries the other members, and returns with a suspicion if they have no leader.
  if (liveGroup?.members && request.suspectTerm !== undefined && !request.serializable) {
    const { quorum } = await survey(platform, fromWireConfiguration(liveGroup.members));
    const problem = `member ${platform.slot} has lost its data, and no majority of sound members is left`;
    if (quorum === 'lost') return failure('Corrupt', false, `${problem}; ${remedy}`);
  }
  if (liveGroup) return redirectToGroup(liveGroup);
  const unresponsive = [...responses].flatMap(([slot, response]) =>
    response === null ? [slot] : [],
  );
  if (unresponsive.some((slot) => voters.length === 0 || voters.includes(slot)))
    return redirect({ reason: Redirect_Reason.NOT_BORN, places: voters });
  return failure('DataLost');
}
