/**
 * etcd's Cluster service. Its calls differ from others in two ways. The router fills in the
 * members' client URLs and node names, because only the router knows them. And a membership change
 * has a longer timeout, because a new member has to receive the log first.
 */

import {
  create,
  type DescMessage,
  type DescMethodUnary,
  fromBinary,
  type MessageShape,
} from '@bufbuild/protobuf';
import { nodeList, nodeOf } from '../../common/cluster/node-list.ts';
import { clientUrlOf } from '../../common/cluster/nodes.ts';
import { hasNodeUrl, parsePeerUrls, slotOfName } from '../../common/etcd/peer-urls.ts';
import { Cluster as ClusterService, type Member } from '../../common/gen/cluster_pb.js';
import { type Cluster, ClusterSchema } from '../../common/gen/member_pb.js';
import { maxRequestBytes } from '../../common/protocol/limits.ts';
import { isDefaultId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { joiningNodes } from '../../control/nodes/health.ts';
import { sendClusterRequest } from '../../control/nodes/member-calls.ts';
import { type Deadline, isExpired } from '../../group/deadline.ts';
import type { RequestKind } from '../../group/prepare.ts';
import { requestUrl } from '../http/target.ts';
import { namedError } from './errors.ts';
import { encodedSize } from './json-message.ts';
import { type GatewayCall, readRequest, respond } from './request.ts';

/** The timeout of a membership change if the client sets no deadline. */
const changeTimeoutMs = 30_000;

type Service = (call: GatewayCall) => Promise<Response>;
type Request = Cluster['request'];

const { method } = ClusterService;

export const clusterServices = {
  memberList: service(method.memberList, (value) => ({
    // As in etcd, by default any member returns its own view, even without a quorum.
    kind: value.linearizable ? 'read' : 'serializable',
    request: { case: 'list', value },
  })),
  memberAdd: service(method.memberAdd, (value) => change({ case: 'add', value })),
  memberRemove: service(method.memberRemove, (value) => change({ case: 'remove', value })),
  memberUpdate: service(method.memberUpdate, (value) => change({ case: 'update', value })),
  memberPromote: service(method.memberPromote, (value) => change({ case: 'promote', value })),
};

interface ClusterCall {
  readonly kind: RequestKind;
  readonly request: Request;
}

function change(request: Request): ClusterCall {
  return { kind: 'write', request };
}

function service<Q extends DescMessage, R extends DescMessage>(
  { input, output }: DescMethodUnary<Q, R>,
  prepare: (message: MessageShape<Q>) => ClusterCall,
): Service {
  return async (call) => {
    const message = readRequest(input, call);
    if (message instanceof Response) return message;
    const { payload, env, tenant, credentials } = call;
    if (encodedSize(input, message, payload.length) > maxRequestBytes)
      return namedError('RequestTooLarge');
    const { kind, request } = prepare(message);
    const deadline = kind === 'write' ? changeDeadline(call.deadline) : call.deadline;
    if (isExpired(deadline)) return namedError('DeadlineExceeded');
    const op = { case: 'cluster', value: create(ClusterSchema, { request }) } as const;
    const served = await sendClusterRequest(
      { env, tenant, credentials, kind, op, deadline },
      request,
    );
    if (!served.ok) return namedError(served.error, served.reason);
    const response = fromBinary(output, served.response);
    const { members = [] } = response as { members?: Member[] };
    const started = members.filter(({ name }) => name !== '');
    const joining = await joiningAt(call);
    await Promise.all(
      started.map(async (member) => {
        member.clientURLs = [await clientUrlOfMember(call, member)];
        member.isLearner ||= joining.has(nodeOf(env, tenant, slotOfName(member.name)) ?? 0);
        nameAfterNode(call, member);
      }),
    );
    return respond(call, output, response as never);
  };
}

function changeDeadline(deadline: Deadline): Deadline {
  return deadline.byClient ? deadline : { atMs: steadyMs() + changeTimeoutMs, byClient: false };
}

/**
 * A member of the default tenant represents its node, so it is reported as a learner until all
 * tenants have their voters on that node.
 */
async function joiningAt({ env, tenant }: GatewayCall): Promise<ReadonlySet<number>> {
  return isDefaultId(tenant) ? joiningNodes(env) : new Set();
}

/**
 * In a cluster, a member has the name and the peer URL of its node instead of `place-N`. A node that
 * joins finds the others by these URLs, which `etcdctl member add` prints.
 */
function nameAfterNode({ env, tenant }: GatewayCall, member: Member): void {
  const number = nodeOf(env, tenant, slotOfName(member.name));
  const node = nodeList(env)?.nodes.find((candidate) => candidate.number === number);
  if (node === undefined) return;
  member.name = node.name || member.name;
  const own = member.peerURLs.find((url) => hasNodeUrl([url], node.url)) ?? node.url;
  const others = member.peerURLs.filter((url) => url !== own && !parsePeerUrls([url])?.place);
  member.peerURLs = [own, ...others];
}

/** Each node of a cluster has its own URL. Otherwise all members share the URL of this request. */
async function clientUrlOfMember(call: GatewayCall, { name }: Member): Promise<string> {
  const { env, tenant, site, request } = call;
  // A node's URL would lead to another tenant: it lacks the tenant's host, and gRPC ignores paths.
  if (site.namedBy === 'host' || (site.base !== '' && request.headers.has('quorate-client-url')))
    return urlOf(call);
  const nodeUrl = await clientUrlOf(env, tenant, slotOfName(name));
  return nodeUrl === '' ? urlOf(call) : nodeUrl + site.base;
}

/**
 * Returns the URL that clients dial for every member, which is the address of this request. Clients
 * append paths, so it may include a tenant prefix. A proxy that terminates TLS reports the scheme
 * in a header, and the gRPC bridge sends its own URL. A client that forges these headers deceives
 * only itself.
 */
function urlOf(call: GatewayCall): string {
  const { request, site } = call;
  const bridge = request.headers.get('quorate-client-url');
  if (bridge !== null && URL.canParse(bridge)) return bridge;
  const { protocol, host } = new URL(requestUrl(request));
  // In a chain of proxies, the first one has the client's connection.
  const proxied = request.headers.get('x-forwarded-proto')?.split(',', 1)[0];
  const scheme = proxied === 'https' || proxied === 'http' ? `${proxied}:` : protocol;
  return `${scheme}//${host}${site.base}`;
}
