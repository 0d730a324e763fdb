/** Test helpers for etcd's membership calls. */
import { create, fromBinary } from '@bufbuild/protobuf';
import {
  type Member as Listed,
  MemberAddResponseSchema,
  MemberListResponseSchema,
} from '../../src/common/gen/cluster_pb.js';
import {
  type Cluster as Call,
  ClusterSchema,
  type MemberReply,
  type MemberRequest,
} from '../../src/common/gen/member_pb.js';
import type { Cluster } from './cluster.ts';
import { responseOf } from './support.ts';

type Options = Partial<MemberRequest>;

export function opOf(request: Call['request']): MemberRequest['op'] {
  return { case: 'cluster', value: create(ClusterSchema, { request }) };
}

/** Follows redirects to the leader, as the router does. */
export async function callClusterApi(
  cluster: Cluster,
  request: Call['request'],
  options: Options = {},
): Promise<MemberReply> {
  const op = opOf(request);
  let slot = cluster.leader() ?? 1;
  for (let attempt = 0; ; attempt += 1) {
    const pending = cluster.request(slot, op, { timeoutMs: 10_000, ...options });
    const reply = await cluster.world.settle(pending);
    const { outcome } = reply;
    if (outcome.case !== 'redirect' || attempt === 9) return reply;
    slot = outcome.value.leaderPlace || (outcome.value.places[attempt % 2] ?? 1);
    await cluster.world.pass(100);
  }
}

export const add = (
  cluster: Cluster,
  urls: string | string[],
  isLearner = false,
  options?: Options,
) =>
  callClusterApi(
    cluster,
    { case: 'add', value: { peerURLs: [urls].flat(), isLearner } as never },
    options,
  );
export const remove = (cluster: Cluster, ID: bigint, options?: Options) =>
  callClusterApi(cluster, { case: 'remove', value: { ID } as never }, options);
export const update = (cluster: Cluster, ID: bigint, urls: string | string[], options?: Options) =>
  callClusterApi(
    cluster,
    { case: 'update', value: { ID, peerURLs: [urls].flat() } as never },
    options,
  );
export const promote = (cluster: Cluster, ID: bigint, options?: Options) =>
  callClusterApi(cluster, { case: 'promote', value: { ID } as never }, options);

export async function list(cluster: Cluster, options: Options = {}): Promise<Listed[]> {
  const reply = await callClusterApi(cluster, { case: 'list', value: {} as never }, options);
  return fromBinary(MemberListResponseSchema, responseOf(reply)).members;
}

/** Lists the members without their IDs: `place-1`, `place-2 learner`, `- http://a:1`. */
export async function describeMembers(cluster: Cluster): Promise<string[]> {
  const members = await list(cluster);
  return members
    .map(({ name, isLearner, peerURLs }) =>
      [name || `- ${peerURLs.join(' ')}`, ...(isLearner ? ['learner'] : [])].join(' '),
    )
    .sort();
}

export async function idOf(cluster: Cluster, nameOrUrl: string): Promise<bigint> {
  const found = (await list(cluster)).find(
    ({ name, peerURLs }) => name === nameOrUrl || peerURLs.includes(nameOrUrl),
  );
  if (!found) throw new Error(`${nameOrUrl} is no member`);
  return found.ID;
}

/** Returns the error's name, 'unknown' if the outcome is unknown, or 'ok'. */
export function errorIn({ outcome }: MemberReply): string {
  if (outcome.case !== 'failure') return outcome.case === 'response' ? 'ok' : `${outcome.case}`;
  return outcome.value.outcomeUnknown ? 'unknown' : outcome.value.error;
}

/** Returns the added member from the response. */
export function addedIn(reply: MemberReply): Listed {
  const { member } = fromBinary(MemberAddResponseSchema, responseOf(reply));
  if (!member) throw new Error('no member in the answer');
  return member;
}

export const urlOf = (slot: number) => `http://place-${slot}:2380`;
