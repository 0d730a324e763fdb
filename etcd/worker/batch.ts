/**
 * POST /v3/batch, an extension to etcd's API. It carries many calls in one request, for the bridge,
 * which has many clients (etcd/node/bridge/README.md). Each call has the same result as it would have
 * alone. The response streams the results as the calls complete.
 */

import { rpcAt } from '../../src/common/etcd/rpcs.ts';
import { BatchRequestSchema } from '../../src/common/gen/batch_pb.js';
import {
  type CallFields,
  decodeCalls,
  type EncodedResponse,
  encodeResponses,
} from '../../src/common/protocol/encoding/batch-messages.ts';
import { frame } from '../../src/common/protocol/encoding/frames.ts';
import { GrpcCode } from '../../src/common/protocol/errors.ts';
import { isDefaultId, type TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { RegistryError } from '../../src/control/registry.ts';
import { afterRefusal } from '../../src/control/tenants/refusal.ts';
import type { Selector } from '../../src/control/tenants/verdict.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { rejection, selectionOf } from '../../src/router/auth/certificates.ts';
import { streamBytes } from '../../src/router/http/byte-stream.ts';
import { gatewayError, namedError } from '../../src/router/http/errors.ts';
import { isTracingEnabled, RequestTrace } from '../../src/router/request-trace.ts';
import { BatchSender } from './batch-sender.ts';
import { ProtobufPayload, protobufFormat } from './format.ts';
import { type GatewayCall, readRequest } from './request.ts';

/** The most calls that one request may have. */
export const batchMax = 256;

/** Returns the encoded response of a call, or an error response. */
export type ServeOne = (rpc: string, call: GatewayCall) => Promise<Uint8Array | Response>;

export async function serveBatch(batchCall: GatewayCall, serve: ServeOne): Promise<Response> {
  if (batchCall.payload.format !== protobufFormat)
    return gatewayError(
      GrpcCode.InvalidArgument,
      'quorate: a batch must have the content type application/protobuf',
    );
  const batch = beginBatch(batchCall, serve);
  if (batch instanceof Response) return batch;
  const { value: first } = await batch.groups.next();
  const { headers } = protobufFormat;
  // The common case: all calls were of the same kind and completed together.
  if (first === undefined || first.length === batch.count) {
    const body = framed(first ?? []);
    batch.end();
    batchCall.memory?.holdReply(body.length);
    return new Response(body, { headers });
  }
  const { response, done } = streamBytes(batchCall.request, headers, responseChunks(first, batch));
  void done.then(batch.end);
  return response;
}

/** A batch whose calls are in progress. */
interface StartedBatch {
  readonly count: number;
  /** Yields the results as the calls complete. */
  readonly groups: AsyncGenerator<EncodedResponse[], void>;
  /** Releases the memory of results that have been sent to the client. */
  release(results: readonly EncodedResponse[]): void;
  /** Releases all memory, because no more results will be sent. */
  end(): void;
}

/** Starts all calls. Returns an error response if the whole batch is rejected. */
export function beginBatch(batchCall: GatewayCall, serve: ServeOne): StartedBatch | Response {
  const calls = readCalls(batchCall);
  if (calls instanceof Response) return calls;
  if (calls.length > batchMax)
    return gatewayError(
      GrpcCode.ResourceExhausted,
      `quorate: more than ${batchMax} calls in a batch`,
    );
  const sender = new BatchSender();
  const results = calls.map((call, at) => runCall(call, at, batchCall, sender, serve));
  return {
    count: results.length,
    groups: asCompleted(results),
    release: (payload) => {
      for (const { call } of payload) sender.release(call);
    },
    end: () => sender.end(),
  };
}

function readCalls(batchCall: GatewayCall): readonly CallFields[] | Response {
  const fastPath =
    batchCall.payload instanceof ProtobufPayload ? decodeCalls(batchCall.payload.bytes) : null;
  if (fastPath !== null) return fastPath;
  const batch = readRequest(BatchRequestSchema, batchCall);
  return batch instanceof Response ? batch : batch.calls;
}

async function runCall(
  { rpc, request, timeoutMs, traceparent }: CallFields,
  call: number,
  batchCall: GatewayCall,
  sender: BatchSender,
  serve: ServeOne,
): Promise<EncodedResponse> {
  const trace = isTracingEnabled(batchCall.env) ? startTrace(batchCall, rpc, traceparent) : null;
  const single = {
    ...batchCall,
    env: trace?.env ?? batchCall.env,
    payload: new ProtobufPayload(request),
    deadline: startDeadline(timeoutMs || null, steadyMs()),
    // The BatchSender decides which calls are sent together.
    keepBatch: null,
    memory: undefined,
    sendInBatch: sender.senderFor(call),
  };
  const result = await serve(rpc, single).catch((error: unknown) => {
    // Only a bug gets here. The other calls continue.
    console.error(error);
    return gatewayError(GrpcCode.Internal, 'quorate: internal error');
  });
  trace?.end(result instanceof Response ? result.status : 200);
  return result instanceof Response
    ? { call, kind: 'error', outcome: new Uint8Array(await result.arrayBuffer()) }
    : { call, kind: 'response', outcome: result };
}

function startTrace({ env, keepGoing, site }: GatewayCall, rpc: string, traceparent: string) {
  const path = `/v3/${rpc}`;
  const route = rpcAt(rpc) ? path : '';
  const info = { method: 'POST', path: site.base + path, route, traceparent };
  return new RequestTrace(env, keepGoing, info);
}

async function* responseChunks(
  first: EncodedResponse[],
  { groups, release }: StartedBatch,
): AsyncGenerator<Uint8Array, void> {
  yield framed(first);
  release(first);
  for await (const results of groups) {
    yield framed(results);
    release(results);
  }
}

function framed(results: readonly EncodedResponse[]): Uint8Array<ArrayBuffer> {
  return frame(0, encodeResponses(results)) as Uint8Array<ArrayBuffer>;
}

/**
 * Yields the values of all promises that have resolved since the previous yield, until none is
 * left. The promises must not reject.
 */
async function* asCompleted<T>(promises: readonly Promise<T>[]): AsyncGenerator<T[], void> {
  let ended: T[] = [];
  let wake = () => {};
  for (const promise of promises)
    void promise.then((value) => {
      ended.push(value);
      wake();
    });
  for (let left = promises.length; left > 0;) {
    if (ended.length === 0)
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    const now = ended;
    ended = [];
    left -= now.length;
    yield now;
  }
}

type Caller = Pick<
  GatewayCall,
  'request' | 'env' | 'tenant' | 'site' | 'credentials' | 'unconfirmedSinceMs'
>;

/** A batch is admitted only once, so its calls may follow a name only if no token selects the tenant. */
export function batchSelectorOf({ tenant, site, credentials }: Caller): Selector {
  const { apiToken, needsAuth, isCertified } = credentials;
  const ofSite = site.id === undefined ? { name: site.name } : { id: site.id };
  if (site.granted) return ofSite;
  // No member checks a grant from the identity provider, so the grant is valid for one tenant ID only.
  if (apiToken?.identity && !isCertified && !isDefaultId(tenant)) return 'fixed';
  return apiToken || needsAuth ? 'id' : ofSite;
}

/**
 * Returns the tenant that serves the caller now that its group is closed, or the error for its calls. Returns null
 * if another customer has the name, so that the caller has to be authorized again.
 */
export async function nextTenantOf(caller: Caller): Promise<TenantId | Response | null> {
  // Each call is a single request, so a refused one has had no effect.
  const refused = { isRepeatable: true, unconfirmedSinceMs: caller.unconfirmedSinceMs };
  const { verdict, found, tenant } = await afterRefusal(caller, batchSelectorOf(caller), refused);
  // The next tenant may belong to another customer, so a certificate is checked again.
  const selected = await selectionOf(caller.request, caller.env).catch((error: unknown) => {
    if (!(error instanceof RegistryError)) throw error;
  });
  if (typeof selected === 'string')
    return gatewayError(GrpcCode.PermissionDenied, `quorate: ${rejection(selected)}`);
  if (verdict === 'repeat' && (selected === null || selected?.id === tenant)) return tenant;
  if (found === 'unrelated') return null;
  return namedError(verdict === 'gone' ? 'TenantDeleted' : 'NoLeader');
}
