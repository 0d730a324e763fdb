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
import { slotOfName } from '../../src/common/etcd/peer-urls.ts';
import { Cluster as ClusterService, type Member } from '../../src/common/gen/cluster_pb.js';
import { type Cluster, ClusterSchema } from '../../src/common/gen/member_pb.js';
import { maxRequestBytes } from '../../src/common/protocol/limits.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { type Deadline, isExpired } from '../../src/group/deadline.ts';
import type { RequestKind } from '../../src/group/prepare.ts';
import { sendToGroup } from '../../src/group/send.ts';
import { namedError } from '../../src/router/http/errors.ts';
import { requestUrl } from '../../src/router/http/target.ts';
import { encodedSize } from './json-message.ts';
import { type ClusterResult, memberCallsOf } from './member-calls.ts';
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
    const nodes = memberCallsOf(env);
    const toGroup = { env, tenant, credentials, kind, op, deadline };
    const served: ClusterResult = await (nodes?.send(toGroup, request) ?? sendToGroup(toGroup));
    if (!served.ok) return namedError(served.error, served.reason);
    const response = fromBinary(output, served.response);
    const { members = [] } = response as { members?: Member[] };
    const started = members.filter(({ name }) => name !== '');
    // A node's name replaces the one that shows the slot.
    const slots = new Map(started.map((member) => [member, slotOfName(member.name)]));
    await nodes?.describe(env, tenant, started);
    await Promise.all(
      [...slots].map(async ([member, slot]) => {
        member.clientURLs = [await clientUrlOfSlot(call, slot)];
      }),
    );
    return respond(call, output, response as never);
  };
}

function changeDeadline(deadline: Deadline): Deadline {
  return deadline.byClient ? deadline : { atMs: steadyMs() + changeTimeoutMs, byClient: false };
}

/** Each node of a cluster has its own URL. Otherwise all members share the URL of this request. */
async function clientUrlOfSlot(call: GatewayCall, slot: number): Promise<string> {
  const { env, tenant, site, request } = call;
  // A node's URL would lead to another tenant: it lacks the tenant's host, and gRPC ignores paths.
  if (site.namedBy === 'host' || (site.base !== '' && request.headers.has('quorate-client-url')))
    return urlOf(call);
  const nodeUrl = await memberCallsOf(env)?.clientUrlOf(env, tenant, slot);
  return nodeUrl ? nodeUrl + site.base : urlOf(call);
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
