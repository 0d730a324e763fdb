/**
 * Requests that are sent to the same member in the same tick share a call. They belong to one
 * invocation, so they neither wait for other clients nor depend on them (batches.ts).
 */
import { driftMax } from '../common/util/per-tick.ts';
import { addIfFits, type BatchedRequest, deliver, type Load } from './batches.ts';

export class CallBatch {
  /** The last call of each kind to each member. */
  private readonly opened = new Map<string, Load>();

  /** `kind` has the same meaning as in `batchesOf`. */
  add(request: BatchedRequest, kind: string): void {
    const { to, body, replyBytes = 0 } = request;
    const name = `${to.tenant} ${to.slot} ${kind}`;
    const last = this.opened.get(name);
    if (last && addIfFits(last, request)) return;
    const load = { requests: [request], bytes: body.length, replyBytes, isSent: false };
    this.opened.set(name, load);
    void sendSoon(load);
  }
}

async function sendSoon(load: Load): Promise<void> {
  for (let waited = 0; waited < driftMax; waited++) await undefined;
  load.isSent = true;
  await deliver(load.requests.splice(0));
}
