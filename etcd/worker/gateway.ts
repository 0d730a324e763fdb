/**
 * `/v3`: etcd's gRPC gateway. It accepts JSON or protobuf (format.ts), sends protobuf to the group,
 * and responds in the client's format. Bodies, codes, messages and headers match recordings of etcd
 * 3.7.
 */

import { type Methods, type Rpc, rpcAt } from '../../src/common/etcd/rpcs.ts';
import { Time } from '../../src/common/gen/calls_pb.js';
import { GrpcCode } from '../../src/common/protocol/errors.ts';
import { maxMessageBytes } from '../../src/common/protocol/limits.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { dateMs, steadyMs } from '../../src/common/runtime/clock.ts';
import { checkForDeletion } from '../../src/control/tenants/names.ts';
import { confirmedError } from '../../src/control/tenants/refusal.ts';
import { servedByHeader } from '../../src/group/call.ts';
import { isExpired, startDeadline } from '../../src/group/deadline.ts';
import { groupOf, isDeleted } from '../../src/group/group.ts';
import { hiddenHistoryAdvice } from '../../src/group/hidden-history.ts';
import { hasLeader } from '../../src/group/leader.ts';
import { type Via, vias } from '../../src/group/nearest.ts';
import type { PreparedRequest, Sendable } from '../../src/group/prepare.ts';
import type { GroupResult, Refused } from '../../src/group/result.ts';
import { sendPrepared } from '../../src/group/send-prepared.ts';
import { withClient } from '../../src/router/auth/client-address.ts';
import { credentialsOf, isCustomer } from '../../src/router/auth/credentials.ts';
import type { PresentedCredentials } from '../../src/router/auth/token-format.ts';
import type { RequestRuntime, RouterEnv } from '../../src/router/env.ts';
import { BadMessage } from '../../src/router/http/bad-message.ts';
import {
  gatewayError,
  messageTooLarge,
  namedError,
  streamRefusal,
} from '../../src/router/http/errors.ts';
import { timerOf } from '../../src/router/http/framed-request.ts';
import { type NamedSite, selectorOf } from '../../src/router/http/path.ts';
import { batchPath } from '../../src/router/http/paths.ts';
import { RequestMemory } from '../../src/router/http/request-memory.ts';
import { batchedSuccess, countRpc } from '../../src/router/http/rpc-counts.ts';
import { addUser, authenticate, changePassword } from './auth-service.ts';
import { batchSelectorOf, nextTenantOf, serveBatch } from './batch.ts';
import { serveBatchSocket } from './batch-socket.ts';
import { serveCallSocket } from './call-socket.ts';
import { clusterServices } from './cluster.ts';
import { campaign, leader, observe, proclaim, resign } from './election.ts';
import type { Payload } from './format.ts';
import { keepAlive } from './lease-keep-alive.ts';
import { lock, unlock } from './lock.ts';
import { memberCallsOf } from './member-calls.ts';
import { isSingleRequest, prepareRpc, type preparers } from './prepare.ts';
import { rangeStream } from './range-stream.ts';
import {
  deadlineOf,
  type GatewayCall,
  readPayload,
  requiresLeader,
  respondEncoded,
} from './request.ts';
import { snapshot } from './snapshot.ts';
import { serveWatch } from './watch.ts';

type Service = (call: GatewayCall) => Promise<Response>;

/** The calls that need more than a single request to the group. */
const services: Readonly<
  Record<Exclude<keyof Methods, keyof typeof preparers | 'watch'>, Service>
> = {
  ...clusterServices,
  authenticate,
  userAdd: addUser,
  userChangePassword: changePassword,
  rangeStream,
  leaseKeepAlive: keepAlive,
  snapshot,
  lock,
  unlock,
  campaign,
  proclaim,
  resign,
  leader,
  observe,
};

/** True if `path`, below /v3/, is served. */
export function isGatewayPath(path: string): boolean {
  return path === batchPath || rpcAt(path) !== undefined;
}

/** `path` must satisfy `isGatewayPath`. */
export function serveGateway(
  request: Request,
  env: RouterEnv,
  tenant: TenantId,
  site: NamedSite,
  path: string,
  { keepGoing, keepBatch, abort }: RequestRuntime,
  presented?: PresentedCredentials,
): Response | Promise<Response> {
  const isSocket = request.headers.get('upgrade')?.toLowerCase() === 'websocket';
  if (request.method !== 'POST' && !isSocket)
    return gatewayError(GrpcCode.Unimplemented, 'Method Not Allowed');
  const rpc = rpcAt(path);
  const context = { env, tenant, site, keepGoing, keepBatch };
  if (rpc === undefined) {
    if (!isSocket) return serveBatchRequest(request, context);
    const credentials = credentialsOf(request, env, site);
    return serveBatchSocket({ ...context, request, credentials }, abort, serveBatchedCall);
  }
  if (rpc.path === 'watch')
    return counted(tenant, rpc, () => serveWatch(request, env, tenant, site, { keepBatch, abort }));
  if (!isSocket) return serveBody(rpc, request, context, presented);
  // A socket may be aborted with all of its work, so its calls must not carry those of other
  // requests.
  const unbatched = { ...context, keepBatch: null };
  const takesMany = rpc.method.methodKind === 'bidi_streaming';
  return serveCallSocket(
    request,
    takesMany,
    abort,
    site.granted?.grantEndsMs,
    (payload, socketRequest) =>
      counted(tenant, rpc, () => serveSocketMessage(rpc, socketRequest, payload, unbatched)),
  );
}

type GatewayContext = Pick<GatewayCall, 'env' | 'tenant' | 'site' | 'keepGoing' | 'keepBatch'>;

async function counted(tenant: TenantId, rpc: Rpc, serve: () => Promise<Response>) {
  const end = countRpc(tenant, rpc);
  return end(await serve());
}

async function serveBody(
  rpc: Rpc,
  request: Request,
  { env, tenant, site, keepGoing, keepBatch }: GatewayContext,
  presented: PresentedCredentials | undefined,
): Promise<Response> {
  const end = countRpc(tenant, rpc);
  const deadline = deadlineOf(request, rpc.traits.time === Time.LONG);
  if (deadline instanceof Response) return end(deadline);
  const timer = timerOf(request);
  const memory = new RequestMemory(request, deadline);
  try {
    const isLogin = rpc.path === 'auth/authenticate';
    const payload = await readPayload(request, deadline, { timer, memory, isLogin });
    if (payload instanceof Response) return end(payload);
    const credentials = credentialsOf(request, env, site, presented);
    const call = {
      request,
      env,
      tenant,
      site,
      credentials,
      payload,
      deadline,
      keepGoing,
      keepBatch,
      timer,
      memory,
    };
    return memory.finish(end(await dispatch(rpc, call)));
  } finally {
    memory.release();
    timer.stop();
  }
}

async function serveSocketMessage(
  rpc: Rpc,
  request: Request,
  payload: Payload,
  context: GatewayContext,
) {
  const deadline = deadlineOf(request, rpc.traits.time === Time.LONG);
  if (deadline instanceof Response) return deadline;
  const credentials = credentialsOf(request, context.env, context.site);
  const response = await dispatch(rpc, { ...context, request, credentials, payload, deadline });
  // The router has seen only the upgrade, so it cannot tell this client about a replacement.
  const [{ status }, selector] = [response, selectorOf(context.site)];
  if (status >= 500) context.keepGoing(checkForDeletion(context, selector, status));
  const isClosed = status === 404 && isDeleted(context.tenant);
  if (!isClosed || (await confirmedError(context, 'TenantDeleted', selector)) !== 'NoLeader')
    return response;
  return rpc.method.methodKind === 'unary' ? namedError('NoLeader') : streamRefusal('NoLeader');
}

async function serveBatchRequest(request: Request, context: GatewayContext): Promise<Response> {
  const deadline = startDeadline(null, steadyMs());
  const unconfirmedSinceMs = dateMs();
  const memory = new RequestMemory(request, deadline);
  try {
    const payload = await readPayload(request, deadline, { memory });
    if (payload instanceof Response) return payload;
    const credentials = credentialsOf(request, context.env, context.site);
    const batchCall = {
      ...context,
      request,
      credentials,
      payload,
      deadline,
      memory,
      unconfirmedSinceMs,
    };
    return memory.finish(await serveBatch(batchCall, serveBatchedCall));
  } finally {
    memory.release();
  }
}

async function serveBatchedCall(path: string, call: GatewayCall): Promise<Uint8Array | Response> {
  const rpc = rpcAt(path);
  if (rpc === undefined || !isSingleRequest(rpc) || rpc.traits.time !== Time.USUAL)
    return gatewayError(GrpcCode.Unimplemented, `quorate: ${path} cannot be part of a batch`);
  if (isForbidden(rpc, call)) return namedError('PermissionDenied');
  const end = countRpc(call.tenant, rpc);
  let result = await sendCall(rpc, call, null);
  if (!(result instanceof Response || result.ok)) result = await retryInBatch(rpc, call, result);
  if (result instanceof Response || !result.ok) return end(refusal(result));
  end(batchedSuccess);
  return result.response;
}

/** Repeats a call whose group is closed, because a batch has no status that would make the router do so. */
async function retryInBatch(rpc: Rpc, { sendInBatch: _, ...call }: GatewayCall, failure: Refused) {
  const { status } = refusal(failure);
  if (status >= 500) {
    const check = checkForDeletion(call, batchSelectorOf(call), status);
    // As for HTTP (src/router/successor.ts), only an error that clients do not retry waits for the check.
    if (status === 500) await check;
    else call.keepGoing(check);
  }
  const isClosed = failure.error === 'TenantDeleted' || (status === 500 && isDeleted(call.tenant));
  if (!isClosed) return failure;
  if (failure.outcomeUnknown) return namedError('OutcomeUnknown');
  const tenant = await nextTenantOf(call);
  if (tenant === null || tenant instanceof Response) return tenant ?? namedError('NoLeader');
  const next = { ...call, tenant };
  const result = await sendCall(rpc, next, null);
  if (result instanceof Response || result.ok || result.error !== 'TenantDeleted') return result;
  return namedError(await confirmedError(next, result.error, batchSelectorOf(next)));
}

/** Any other call of the Auth service could give access that outlives a grant. */
const authReads = /\/(status|get|list)$/;

/** The members check all other permissions. */
function isForbidden({ path, traits }: Rpc, { site, credentials }: GatewayCall): boolean {
  if (site.granted && path.startsWith('auth/') && !authReads.test(path)) return true;
  return traits.operatorOnly && isCustomer(credentials);
}

function dispatch(rpc: Rpc, original: GatewayCall): Response | Promise<Response> {
  const { request, env, credentials } = original;
  if (isForbidden(rpc, original)) return namedError('PermissionDenied');
  const isAudited = rpc.path.startsWith('auth/') || rpc.path.startsWith('cluster/');
  const gatewayCall = isAudited
    ? { ...original, credentials: withClient(credentials, request, env) }
    : original;
  return isSingleRequest(rpc)
    ? call(rpc, gatewayCall)
    : services[rpc.method.localName as keyof typeof services](gatewayCall);
}

async function call(rpc: Rpc, gatewayCall: GatewayCall): Promise<Response> {
  const via = viaOf(gatewayCall.request);
  if (via instanceof Response) return via;
  const result = await sendCall(rpc, gatewayCall, via);
  if (result instanceof Response || !result.ok) return refusal(result);
  const response = respondEncoded(gatewayCall, rpc.method.output, result.response);
  if (via !== null && result.servedBy)
    response.headers.set('kv-served-by', servedByHeader(result.servedBy));
  return response;
}

/** Shorter than a client's timeout for a status call, which is 5 s for etcdctl. */
const findLeaderTimeoutMs = 1_000;

/** Sends the call to the group. Returns a Response if the router rejects the call itself. */
function sendCall(
  rpc: Rpc,
  gatewayCall: GatewayCall,
  via: Via | number | null,
): Response | Promise<GroupResult | Response> {
  const { payload, deadline, timer, sendInBatch } = gatewayCall;
  let prepared: PreparedRequest;
  try {
    prepared = prepareRpc(rpc, payload);
  } catch (error) {
    if (!(error instanceof BadMessage)) throw error;
    return gatewayError(GrpcCode.InvalidArgument, error.message);
  }
  if (isExpired(deadline)) return namedError('DeadlineExceeded');
  if (prepared.kind === 'serializable') return sendToAnyMember(rpc, gatewayCall, prepared, via);
  const mayUseVia = via !== null && isReadOfKeys(prepared);
  return sendPrepared(
    gatewayCall,
    prepared,
    { via: mayUseVia ? via : undefined, timer },
    sendInBatch,
  );
}

async function sendToAnyMember(
  rpc: Rpc,
  gatewayCall: GatewayCall,
  prepared: Sendable,
  via: Via | number | null,
): Promise<GroupResult | Response> {
  const { request, env, tenant, timer, sendInBatch } = gatewayCall;
  // Only a serializable read can succeed without a leader, so no other call needs this check.
  if (requiresLeader(request) && !(await hasLeader(env, tenant))) return namedError('NoLeader');
  const send = (at?: Via | number) =>
    sendPrepared(gatewayCall, prepared, { via: at, timer }, sendInBatch);
  const isAboutMember = prepared.op.case === 'maintenance';
  const mayUseVia = via !== null && (isAboutMember || isReadOfKeys(prepared));
  // As in etcd, a cluster node responds for its own member. The group may no longer use that slot.
  const members = groupOf(tenant).hint?.slots ?? [];
  const nodes = via === null && isAboutMember ? memberCallsOf(env) : undefined;
  const localSlots = nodes?.slotsHere(env, tenant, members) ?? [];
  for (const slot of localSlots) {
    const localResult = await send(slot);
    if (localResult.ok) return localResult;
  }
  const result = await send(mayUseVia ? via : undefined);
  // Leadership has moved since this isolate last saw it. A client that requests the status from its
  // only endpoint would conclude that the group has no leader, so the router finds the leader and
  // calls it. Without a quorum, the member's own status is returned.
  const isFromNonLeader =
    rpc.path === 'maintenance/status' && result.ok && result.servedBy?.role !== 'leader';
  if (isFromNonLeader && via === null && (await hasLeader(env, tenant, findLeaderTimeoutMs)))
    return send();
  return result;
}

function refusal(refused: Refused | Response): Response {
  if (refused instanceof Response) return refused;
  const { error, messageBytes, detail } = refused;
  if (messageBytes !== undefined) return messageTooLarge(messageBytes, maxMessageBytes);
  // Clients compare the messages of etcd's own errors.
  return namedError(
    error,
    error === 'Misconfigured' || detail === hiddenHistoryAdvice ? detail : '',
  );
}

function isReadOfKeys(prepared: PreparedRequest): boolean {
  return (
    prepared.kind !== 'refused' && (prepared.op.case === 'range' || prepared.op.case === 'readTxn')
  );
}

/**
 * Parses `KV-Via`, an extension to etcd, where a client chooses a member by connecting to it.
 * Returns null if the header is missing, in which case the response has only etcd's headers.
 */
function viaOf(request: Request): Via | number | null | Response {
  const text = request.headers.get('kv-via');
  if (text === null) return null;
  const [, slot] = /^place=([1-9]\d{0,3})$/.exec(text) ?? [];
  if (slot !== undefined) return Number(slot);
  const refusal = `KV-Via must be one of ${vias.join(', ')}, or a member ID such as place=1`;
  return vias.find((via) => via === text) ?? gatewayError(GrpcCode.InvalidArgument, refusal);
}
