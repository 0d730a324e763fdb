/** Decides which requests pass the gate, how much of a seat each takes, and how urgent each is. */

import { fromBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../../../src/common/gen/command_pb.js';
import type { DeleteRangeRequest, TxnRequest } from '../../../../src/common/gen/rpc_pb.js';
import { systemTenant } from '../../../../src/common/protocol/member.ts';
import { rateBucketOf } from '../../../../src/common/protocol/rate-buckets.ts';
import type { GroupEnv } from '../../../../src/group/env.ts';
import { groupOf } from '../../../../src/group/group.ts';
import type { MemberOp } from '../../../../src/group/prepare.ts';
import type { RoutedRequest } from '../../../../src/group/routing.ts';
import { isWideRead } from '../../../../src/group/wide-reads.ts';
import { nodeOf } from '../../../common/node-list.ts';
import type { Entrant, Urgency } from './gate.ts';

const bytesPerWeight = 128;
/** A request that is not batched needs a call of its own. */
const callWeight = 8;
/** A wide read may scan much more than it returns. */
const scanWeight = 64;
/** A larger command is no release of a lock, and is not decoded. */
const releaseBytesMax = 4_096;

/** Returns null for the service's own requests. */
export function entrantOf(
  request: RoutedRequest<GroupEnv>,
  mayShare: boolean,
  isVital = false,
): Entrant | null {
  const { env, tenant, op, deadline } = request;
  if (tenant === systemTenant || !rateBucketOf(op)) return null;
  return {
    tenant,
    weight: weightOf(request, mayShare),
    deadlineMs: deadline.atMs,
    node: () => nodeOf(env, tenant, groupOf(tenant).hint?.slot ?? 1) ?? 0,
    urgency: () => (isVital || checksHealth(op) ? 'vital' : urgencyOf(op)),
  };
}

function weightOf(request: RoutedRequest<GroupEnv>, mayShare: boolean): number {
  const { op, tenant } = request;
  if (isWideRead(request))
    return (
      (mayShare ? callWeight : scanWeight) +
      groupOf(tenant).wideReads.expectedBytes / bytesPerWeight
    );
  const bytes = op.case === 'command' ? op.value.length : 0;
  return (mayShare ? 1 : callWeight) + bytes / bytesPerWeight;
}

/** `etcdctl endpoint health` reads the key `health`, and Kubernetes reads `/registry/health`. */
function checksHealth(op: MemberOp): boolean {
  if (op.case !== 'range' || op.value.rangeEnd.length > 0) return false;
  return /^(\/[^/]+\/)?health$/.test(new TextDecoder().decode(op.value.key));
}

function urgencyOf(op: MemberOp): Urgency {
  if (op.case === 'leaseKeepAlive') return 'vital';
  if (op.case !== 'command' || op.value.length > releaseBytesMax) return 'ordinary';
  const outer = fromBinary(CommandSchema, op.value).op;
  const command = outer.case === 'once' ? outer.value.command?.op : outer;
  if (command?.case === 'leaseRevoke') return 'vital';
  if (command?.case === 'deleteRange' && deletesLockKey(command.value)) return 'unlock';
  return command?.case === 'txn' && leavesQueue(command.value) ? 'unlock' : 'ordinary';
}

/** The key of a lock or election ends with its lease's ID. etcd's clients release a lock by deleting it. */
function deletesLockKey({ key, rangeEnd }: DeleteRangeRequest): boolean {
  return rangeEnd.length === 0 && /\/-?[\da-f]{1,16}$/.test(new TextDecoder().decode(key));
}

function leavesQueue({ success: [first, ...others], failure }: TxnRequest): boolean {
  const isOnly = others.length === 0 && failure.length === 0;
  return (
    isOnly && first?.request.case === 'requestDeleteRange' && deletesLockKey(first.request.value)
  );
}
