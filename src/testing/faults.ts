/**
 * `quorate/testing/faults`: failures for an application's tests under Cloudflare's Vitest plugin, where a test shares
 * its modules with the Worker (docs/start/testing-your-code.md). No other module imports this one.
 */
import { exports } from 'cloudflare:workers';
import { onTestFinished } from 'vitest';
import type { ApiRequest, Calls } from '../../client/calls.ts';
import { callsTo, QuorateError } from '../../client/internal.ts';
import type { DrillAction } from '../common/protocol/drill.ts';
import { memberName, memberPaths } from '../common/protocol/member.ts';
import type { V1 } from '../common/responses/v1.ts';
import { openStore, RaftNode, type TenantById } from '../worker.ts';

// A member decides this when it starts, so it cannot wait for `takeLeaderAway`.
Object.assign(RaftNode.prototype, { acceptsFaults: () => true });

/** Takes over a call and returns its result, or returns undefined to leave it to the next fault. */
type Fault = (request: ApiRequest, send: () => Promise<unknown>) => Promise<unknown> | undefined;
const faults = new Set<Fault>();

// A fault replaces a call with all its retries. The client and the router would hide the failure of one attempt.
const everyClient: Calls = Object.getPrototypeOf(callsTo('http://quorate', {}));
const { json } = everyClient;
everyClient.json = function <T>(this: Calls, request: Parameters<Calls['json']>[0]) {
  const send = () => json.call(this, request);
  let result: Promise<unknown> | undefined;
  for (const fault of faults) result ??= fault(request, send);
  return (result ?? send()) as Promise<T>;
};

function inject(name: string, fault: Fault, hasHappened: () => boolean): () => void {
  onTestFinished(() => {
    faults.delete(fault);
    if (!hasHappened()) throw new Error(`${name}() had no effect: no client made such a call`);
  });
  faults.add(fault);
  return () => void faults.delete(fault);
}

/** The next write of any client takes effect, and then throws with the outcome `unknown`. `skip` writes come first. */
export function loseNextResponse({ skip = 0 } = {}): void {
  let writes = 0;
  const lose: Fault = (request, send) => {
    if (request.kind === 'read' || writes++ !== skip) return undefined;
    return send().finally(() => {
      request.onUnknown?.();
      const message = 'commit-timeout: loseNextResponse() has dropped the response';
      throw new QuorateError({ code: 'commit-timeout', status: 504, outcome: 'unknown', message });
    });
  };
  inject('loseNextResponse', lose, () => writes > skip);
}

/** The next calls of any client throw with the outcome `not-applied`. Returns a function that ends the outage. */
export function refuseNextCalls(count = 1): () => void {
  let calls = 0;
  const refuse: Fault = () => {
    if (calls++ >= count) return undefined;
    const message = 'no-leader: refuseNextCalls() has refused the call';
    const error = new QuorateError({ code: 'no-leader', status: 503, retryable: true, message });
    return Promise.reject(error);
  };
  return inject('refuseNextCalls', refuse, () => calls > 0);
}

/** Cuts off the tenant's leader until the test ends, or for a minute. The next call causes an election. */
export async function takeLeaderAway(env: object, tenant: string | TenantById): Promise<void> {
  const store = openStore(env, tenant, { create: false });
  // A group elects a leader only when a request needs one.
  await store.get('any');
  const status = await store.fetch('http://quorate/v1/status');
  const { leader, members } = await status.json<V1['status']>();
  const { place: member, tenant: id, voters = [] } = members.find((m) => m.place === leader) ?? {};
  if (!member || !id || voters.length < 3)
    throw new Error('an election needs three members; give the tenant the size 3');
  const objects: DurableObjectNamespace =
    Reflect.get(env, 'RAFT_NODE') ?? Reflect.get(exports, 'RaftNode');
  const cutOff = async (for_ms: number) => {
    const body = JSON.stringify({ action: 'cut-off', member, for_ms } satisfies DrillAction);
    const stub = objects.get(objects.idFromName(memberName(id, member)));
    const response = await stub.fetch(memberPaths.drill, { method: 'POST', body });
    await response.arrayBuffer();
    if (!response.ok) throw new Error('import quorate/testing/faults before any tenant starts');
  };
  await cutOff(60_000);
  onTestFinished(() => cutOff(0));
}
