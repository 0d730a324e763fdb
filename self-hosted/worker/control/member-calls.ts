/**
 * Implements `etcdctl member add` and `member remove` in a cluster of nodes. For the default tenant
 * they affect whole nodes, as in etcd, and all other tenants follow (removal.ts, rebalance.ts). A URL that
 * names a slot affects only that member.
 *
 * An addition changes the group first, with etcd's checks and errors, and then the list of nodes. If it
 * fails between the two, repeating it changes the list, and returns etcd's error for an existing member.
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { ClusterResult } from '../../../etcd/worker/member-calls.ts';
import { hasNodeUrl, parsePeerUrls, slotOfName } from '../../../src/common/etcd/peer-urls.ts';
import {
  type Member,
  MemberListResponseSchema,
  MemberRemoveResponseSchema,
  MemberSchema,
} from '../../../src/common/gen/cluster_pb.js';
import type { Cluster } from '../../../src/common/gen/member_pb.js';
import { isDefaultId } from '../../../src/common/protocol/member.ts';
import { sleep, steadyMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { Unfinished } from '../../../src/control/jobs/job.ts';
import { RegistryError } from '../../../src/control/registry.ts';
import { remainingMs, startDeadline } from '../../../src/group/deadline.ts';
import {
  type GroupRequest,
  type GroupResult,
  type Refused,
  refused,
} from '../../../src/group/result.ts';
import { sendToGroup } from '../../../src/group/send.ts';
import { memberStatus } from '../../../src/group/status.ts';
import {
  firstSlotOfJoined,
  isRemoved,
  type ListedNode,
  type NodeList,
  nodeList,
  nodeOf,
} from '../../common/node-list.ts';
import { skipUnreachableNodes, tenantsOnNode } from '../../common/nodes.ts';
import { changeNodes, requireNodesReady, withExpectedNode } from './change.ts';
import { beginRemoval, finishRemoval, labelOf, requireQuorumsWithout } from './removal.ts';
import { listedMembers, requestMemberList } from './roster.ts';
import { standInListing } from './unused-default.ts';

/** The reason has to reach the client before its own timeout. */
const replyMarginMs = 300;
const retryAfterMs = 500;

export async function sendClusterRequest(
  call: GroupRequest,
  request: Cluster['request'],
): Promise<ClusterResult> {
  if (nodeList(call.env) === null || !isDefaultId(call.tenant)) return sendToGroup(call);
  if (request.case === 'list')
    return (await standInListing(call)) ?? withAllNodes(call, await sendToGroup(call));
  if (request.case === 'add') return addNode(call, request.value.peerURLs);
  return request.case === 'remove' ? removeNode(call, request.value.ID) : sendToGroup(call);
}

async function addNode(call: GroupRequest, urls: readonly string[]): Promise<ClusterResult> {
  const named = parsePeerUrls(urls);
  const url = URL.parse(named?.urls[0] ?? '')?.origin ?? '';
  if (!named || named.place !== null || url === '') return sendToGroup(call);
  const { nodes } = nodeList(call.env) as NodeList;
  if (nodes.some((node) => new URL(node.url).protocol !== new URL(url).protocol))
    return refused(
      'MemberBadURLs',
      false,
      'all peer URLs must use the same scheme, either http or https',
    );
  const taken = nodes.find((node) => node.url === url);
  const members = await listedMembers(call);
  if (taken && (taken.leaving || members?.some((member) => nodeOfMember(call, member) === taken)))
    return refused('PeerURLExist', false, '');
  const context = { env: call.env, deadline: call.deadline };
  // Any obstacle to changing the nodes has to be found before the group adds the member.
  const obstacle =
    (await refusalOf(requireNodesReady(context))) ??
    (taken && (await checkPermission(call))) ??
    (taken && (await removalRefusal(taken, requireQuorumsWithout(context, taken))));
  if (obstacle) return obstacle;
  const result = await sendToGroup(call);
  // Only an authorized caller gets these errors.
  const isUnfinished =
    !result.ok &&
    ['PeerURLExist', 'MemberNotEnoughStarted', 'Unhealthy'].includes(result.error) &&
    !taken &&
    members?.some(({ name, peerURLs }) => name === '' && hasNodeUrl(peerURLs, url));
  if (!result.ok && !isUnfinished) return result;
  if (await refusalOf(changeNodes(context, withExpectedNode(url))))
    return explained(
      unknownOutcome,
      `the node at ${url} may not have been added; repeat the command`,
    );
  return result.ok ? result : refused('PeerURLExist', false, '');
}

/**
 * Lists a node without a member as an unstarted one, so that it can be removed. `default` may have been replaced
 * or recovered while the node was down. The ID is the node's number, and those of members are random.
 */
function withAllNodes(call: GroupRequest, result: GroupResult): GroupResult {
  if (!result.ok) return result;
  const listing = fromBinary(MemberListResponseSchema, result.response);
  const listed = listing.members.map((member) => nodeOfMember(call, member)?.number);
  const others = (nodeList(call.env) as NodeList).nodes
    .filter(({ number, leaving }) => !leaving && !listed.includes(number))
    .map(({ number, url }) => create(MemberSchema, { ID: BigInt(number), peerURLs: [url] }));
  listing.members.unshift(...others);
  return { ...result, response: toBinary(MemberListResponseSchema, listing) };
}

async function removeNode(request: GroupRequest, id: bigint): Promise<ClusterResult> {
  const standIn = await standInListing(request);
  const [env, listing] = await Promise.all([
    skipUnreachableNodes(request.env),
    standIn ?? requestMemberList(request).then((result) => withAllNodes(request, result)),
  ]);
  if (!listing.ok && listing.error === 'TenantDeleted') return listing;
  if (!listing.ok) return refused('NoLeader', false, 'the members could not be listed');
  const call = { ...request, env };
  const { header, members } = fromBinary(MemberListResponseSchema, listing.response);
  const leaving = nodeList(env)?.nodes.find((node) => node.leaving === String(id));
  const node = leaving ?? (await nodeToRemove(call, members, id));
  if (!node) return sendToGroup(call);
  const denial = standIn ? null : await checkPermission(call);
  if (denial) return denial;
  if (!leaving && !leavesEnoughStarted(members, id))
    return refused('MemberNotEnoughStarted', false, '');
  const deadline = startDeadline(remainingMs(call.deadline) - replyMarginMs, steadyMs());
  const refusal = leaving
    ? null
    : await removalRefusal(node, beginRemoval({ env, deadline }, node, id));
  const wasNodeDown = Boolean(
    leaving && !(await tenantsOnNode(env, node.number).catch(() => null)),
  );
  const failure =
    refusal ??
    (await awaitRemoval({ ...call, deadline }, node, { wasNodeDown, hasGroup: !standIn }));
  if (failure) return failure;
  // If this is the node that has left, it can no longer query the group.
  const rest = create(MemberRemoveResponseSchema, {
    header,
    members: members.filter(({ ID }) => ID !== id),
  });
  return { ...listing, response: toBinary(MemberRemoveResponseSchema, rest) };
}

/** Returns undefined if the request concerns only the member. */
async function nodeToRemove(call: GroupRequest, members: readonly Member[], id: bigint) {
  const member = members.find(({ ID }) => ID === id);
  const node = member && nodeOfMember(call, member);
  const others = members.filter((other) => other !== member);
  if (!node || others.some((other) => nodeOfMember(call, other) === node)) return undefined;
  if (member.name === '') return node;
  // If the node has returned without its data, it stays in the list and gets a member again.
  const status = await memberStatus(call.env, call.tenant, slotOfName(member.name), {});
  return 'born' in status && !status.born ? undefined : node;
}

/** etcd's check, without the entries of `withAllNodes`. The group makes it too, but only after the other tenants have moved. */
function leavesEnoughStarted(members: readonly Member[], id: bigint): boolean {
  const voters = members.filter(({ ID, isLearner }) => !isLearner && ID >= firstSlotOfJoined);
  const others = voters.filter(({ ID }) => ID !== id);
  const started = others.filter(({ name }) => name !== '');
  const isStarted = voters.some(({ ID, name }) => ID === id && name !== '');
  return !isStarted || 2 * started.length > others.length;
}

/** Only the group knows its users. A transfer needs the same permission, and one to slot 0 changes nothing. */
async function checkPermission(call: GroupRequest): Promise<Refused | null> {
  const result = await sendToGroup({ ...call, op: { case: 'transferLeader', value: 0 } });
  return result.ok || result.error === 'BadLeaderTransferee' ? null : result;
}

async function removalRefusal(
  node: ListedNode,
  work: Promise<void>,
): Promise<ClusterResult | null> {
  const refusal = await refusalOf(work);
  if (!refusal) return null;
  if (refusal.outcomeUnknown)
    return explained(refusal, `the removal of ${labelOf(node)} may have begun; repeat the command`);
  return explained(refusal, `${labelOf(node)} cannot be removed: ${refusal.detail}`);
}

/** Returns null once the node has left. The removal has begun, so any failure is an unknown outcome. */
async function awaitRemoval(
  call: GroupRequest,
  node: ListedNode,
  { wasNodeDown, hasGroup }: { readonly wasNodeDown: boolean; readonly hasGroup: boolean },
): Promise<ClusterResult | null> {
  const { env, deadline } = call;
  let isMember = hasGroup;
  const removeMember = async () => {
    if (!isMember) return;
    const result = await sendToGroup(call);
    isMember = !result.ok && result.error !== 'MemberNotFound';
  };
  for (; ; await sleep(retryAfterMs)) {
    const obstacle = await refusalOf(
      finishRemoval({ env, deadline }, node, { wasNodeDown, removeMember }),
    );
    if (isRemoved(nodeList(env) as NodeList, node.number)) break;
    if (remainingMs(deadline) > 2 * retryAfterMs) continue;
    const reason = `${labelOf(node)} is still being removed (${obstacle?.detail}); with all nodes running, repeat the command to wait`;
    return explained(unknownOutcome, reason);
  }
  if (node.number === configOf(env).node) return null;
  // If the node was down and had the founding slots, the group can change only now.
  await removeMember();
  const reason = `${labelOf(node)} has left, but may still be listed as a member; repeat the command`;
  return isMember ? explained(unknownOutcome, reason) : null;
}

const unknownOutcome = refused('Timeout', true, '');

function explained(refusal: Refused, reason: string): ClusterResult {
  console.warn(reason);
  return { ...refusal, reason };
}

async function refusalOf(work: Promise<unknown>): Promise<Refused | null> {
  try {
    await work;
    return null;
  } catch (error) {
    if (error instanceof Unfinished) return refused('Unhealthy', false, error.message);
    if (error instanceof RegistryError) return { ...error.refused, detail: error.message };
    throw error;
  }
}

function nodeOfMember(
  { env, tenant }: GroupRequest,
  { name, peerURLs }: Member,
): ListedNode | undefined {
  const number = name === '' ? null : nodeOf(env, tenant, slotOfName(name));
  return nodeList(env)?.nodes.find((node) =>
    name === '' ? hasNodeUrl(peerURLs, node.url) : node.number === number,
  );
}
