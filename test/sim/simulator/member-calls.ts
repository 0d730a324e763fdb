/** Translates the administrator's steps into etcd's membership calls. */
import { create, fromBinary } from '@bufbuild/protobuf';
import { urlOfSlot } from '../../../src/common/etcd/peer-urls.ts';
import { MemberAddResponseSchema } from '../../../src/common/gen/cluster_pb.js';
import { type Cluster, ClusterSchema } from '../../../src/common/gen/member_pb.js';
import type { MemberOp } from '../../../src/group/prepare.ts';
import { incarnationOf, numericId, slotOf } from '../../../src/node-do/ids.ts';
import { allMembers } from '../../../src/raft/configuration.ts';
import type { Configuration } from '../../../src/raft/types.ts';
import type { TargetMembers } from './admin.ts';
import type { ChangeKind } from './plan.ts';

/** Returns null if the step takes more than one call, or if etcd has no call for it. */
export function callOf(
  kind: ChangeKind,
  wanted: TargetMembers,
  present: Configuration,
): MemberOp | null {
  const slots = [...wanted.voters, ...wanted.learners];
  const members = allMembers(present);
  const added = slots.find((slot) => !members.some((id) => slotOf(id) === slot));
  const removed = members.find((id) => !slots.includes(slotOf(id)));
  const promoted = present.learners.find((id) => wanted.voters.includes(slotOf(id)));
  switch (kind) {
    case 'add':
    case 'grow':
      return added === undefined ? null : add(urlOfSlot(added), kind === 'add');
    case 'promote':
      return promoted === undefined ? null : promote(numericId(incarnationOf(promoted)));
    case 'remove':
      return removed === undefined ? null : remove(numericId(incarnationOf(removed)));
    default:
      return null;
  }
}

export function add(url: string, isLearner: boolean): MemberOp {
  const value = { peerURLs: [url], isLearner };
  return clusterOp({ case: 'add', value: value as never });
}

export function remove(ID: bigint): MemberOp {
  return clusterOp({ case: 'remove', value: { ID } as never });
}

/** Returns the ID of the added member. */
export function idIn(response: Uint8Array): bigint {
  return fromBinary(MemberAddResponseSchema, response).member?.ID ?? 0n;
}

function promote(ID: bigint): MemberOp {
  return clusterOp({ case: 'promote', value: { ID } as never });
}

function clusterOp(request: Cluster['request']): MemberOp {
  return { case: 'cluster', value: create(ClusterSchema, { request }) };
}
