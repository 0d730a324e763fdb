/**
 * The member metadata that is not in the Raft configuration: URLs, and members that were added but
 * have no slot yet (docs/reference/compatibility.md#cluster). The leader that proposed the command has checked
 * everything that depends on the configuration.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { type MemberListResponse, MemberListResponseSchema } from '../../common/gen/cluster_pb.js';
import {
  type MemberChange,
  type MemberRecord,
  MemberRecordSchema,
} from '../../common/gen/command_pb.js';
import { learnersMax } from '../../common/protocol/limits.ts';
import { failure, type Outcome } from './outcome.ts';
import { kinds, type Records } from './records.ts';
import type { Store } from './store.ts';

/**
 * `index` is the entry's log index. The response is empty, because only the leader can list the
 * members.
 */
export function applyMemberChange(
  { records }: Store,
  command: MemberChange,
  index: number,
): Outcome<MemberListResponse> {
  const { id, change } = command;
  const name = nameOf(id);
  const known = records.get(kinds.member, name) !== null;
  switch (change.case) {
    case 'put': {
      const others = [...memberRecords(records)].filter(([other]) => other !== id);
      if (command.fresh && known) return failure('MemberExist');
      if (others.some(([, other]) => sharesUrl(other, change.value)))
        return failure('PeerURLExist');
      const learners = others.filter(([, { isLearner, incarnation }]) => isLearner && !incarnation);
      const all = learners.length + command.startedLearners + 1;
      if (command.fresh && change.value.isLearner && all > learnersMax)
        return failure('TooManyLearners');
      records.put(kinds.member, name, toBinary(MemberRecordSchema, change.value), index);
      break;
    }
    case 'gone':
      if (!known) return failure('MemberNotFound');
      records.delete(kinds.member, name, index);
      break;
    default:
      change satisfies { case: undefined };
      return failure('NotCapable');
  }
  return { ok: true, response: create(MemberListResponseSchema) };
}

/** Returns the records in the order of their IDs. */
export function memberRecords(records: Records): ReadonlyMap<bigint, MemberRecord> {
  const found = new Map<bigint, MemberRecord>();
  for (const name of records.names(kinds.member)) {
    const data = records.get(kinds.member, name);
    if (data) found.set(BigInt(`0x${name}`), fromBinary(MemberRecordSchema, data));
  }
  return found;
}

/** Returns fixed-width hex digits, so that names sort like IDs. */
function nameOf(id: bigint): string {
  return id.toString(16).padStart(16, '0');
}

function sharesUrl({ peerUrls }: MemberRecord, other: MemberRecord): boolean {
  return other.peerUrls.some((url) => peerUrls.includes(url));
}
