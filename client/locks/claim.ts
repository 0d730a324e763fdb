/** One caller's claim on a key of `remember`. Every write is conditional, so it can be repeated. */

import { QuorateError } from '../errors.ts';
import { Item, type Key } from '../keys/item.ts';
import { type Compare, type Operation, txnShape, type WireTxnResult, wireOf } from '../keys/txn.ts';
import type { ApiRequest, Calls } from '../transport/calls.ts';
import { abortedBy, deadline, within } from '../transport/deadline.ts';
import { outcomeOf } from '../transport/failures.ts';
import { outlive } from '../transport/wait-until.ts';
import { type Duration, msOf, nowMs } from '../util/time.ts';
import { keepRenewing, type Renew, type Renewal, retiring } from './lease.ts';

export class Claim {
  readonly id = crypto.getRandomValues(new Uint8Array(16)).toHex();
  private readonly sinceMs = nowMs();
  private readonly calls: Calls;
  private readonly put: Operation & { type: 'put'; ttl: Duration };
  private readonly isOwn: Compare[];
  private name = '';
  /** Whether a request to take the claim has had no response, and so may still arrive. */
  private isUnanswered = false;

  constructor(calls: Calls, key: Key, ttl: Duration) {
    const value = { claim: this.id };
    this.calls = calls;
    this.put = { type: 'put', key, value, ttl };
    this.isOwn = [{ key, target: 'value', value }];
  }

  /** Claims the key if it is still `replaced`, or still missing if that is null. Returns its item. */
  async take(replaced: Item | null, signal?: AbortSignal) {
    const { key } = this.put;
    if (signal?.aborted) throw abortedBy(signal, false);
    // An abort does not cancel the request, which could then arrive after the claim was given up.
    const taking = this.send(isUnchanged(key, replaced), [this.put, { type: 'get', key }], {
      onUnknown: () => (this.isUnanswered = true),
    });
    const isTaken = taking.then(
      ({ item }) => item?.text().includes(this.id),
      () => false,
    );
    try {
      const taken = await within({ signal, [deadline]: Infinity }, taking);
      if (!(await isTaken)) this.retire();
      return taken;
    } catch (error) {
      void outlive(
        this.calls,
        isTaken.then((is) => (is || this.isUnanswered) && this.giveUp()),
      );
      throw error;
    }
  }

  /** Renews the claim while `use` runs, and gives it up if `use` throws. */
  async hold<T>(claimed: Item, use: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const { calls, put, isOwn } = this;
    const ttlMs = msOf(put.ttl);
    this.name = claimed.key;
    // After a deletion, a delayed copy of the first request could create the same value again.
    isOwn.push({ key: put.key, target: 'create_revision', value: claimed.createRevision });
    const renew: Renew = async (limits) => {
      if ((await this.send(isOwn, [put], limits)).succeeded) return ttlMs;
      throw this.lost(false);
    };
    let renewal: Renewal | undefined;
    try {
      renewal = await keepRenewing(calls, `claim ${claimed.key}`, renew, ttlMs, this.sinceMs);
      return await use(renewal.signal);
    } catch (error) {
      await this.giveUp();
      throw error;
    } finally {
      renewal?.stop();
    }
  }

  /** Replaces the claim with `value`. */
  async finish(value: string, ttl: Duration | undefined): Promise<void> {
    let isUncertain = false;
    const more = { onUnknown: () => (isUncertain = true), isFinal: true };
    const { succeeded, item } = await this.send(this.isOwn, [{ ...this.put, value, ttl }], more);
    if (!succeeded && item?.text() !== value) throw this.lost(isUncertain);
    this.retire();
  }

  /** A delayed request could otherwise take the claim as soon as the key is free again. */
  private retire(): void {
    if (this.isUnanswered) void outlive(this.calls, this.giveUp());
  }

  private lost(isUncertain: boolean): QuorateError {
    const message = `claim-lost: the claim on ${this.name} has expired or was deleted`;
    return new QuorateError({ code: 'claim-lost', message, outcome: outcomeOf(isUncertain) });
  }

  /** If this fails, the claim expires. */
  private giveUp(): Promise<unknown> {
    const limits = {
      isFinal: true,
      options: { timeout: '10s' },
      ...(this.isUnanswered && retiring),
    } as const;
    return this.send(this.isOwn, [{ type: 'delete', key: this.put.key }], limits).catch(() => {});
  }

  private async send(compare: Compare[], then: Operation[], more?: Partial<ApiRequest>) {
    const { results, ...response } = await this.calls.json<WireTxnResult>({
      ...more,
      method: 'POST',
      path: '/v1/txn',
      kind: 'once',
      body: JSON.stringify(wireOf({ compare, then, else: [{ type: 'get', key: this.put.key }] })),
      shape: txnShape,
    });
    const last = results.at(-1);
    return { ...response, item: last?.type === 'get' && last.item ? new Item(last.item) : null };
  }
}

function isUnchanged(key: Key, item: Item | null): Compare[] {
  if (!item) return [{ key, target: 'version', value: 0 }];
  // Revisions repeat after a tenant is emptied, so the value must also begin with the same ID.
  const [start = ''] = /^\{"done":"\w+/.exec(item.text()) ?? [];
  return [
    { key, target: 'mod_revision', value: item.revision },
    { key, target: 'value', op: '>', value: start },
    { key, target: 'value', op: '<', value: `${start}~` },
  ];
}
