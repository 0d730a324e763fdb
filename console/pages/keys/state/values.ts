/**
 * Caches the full values of keys, at the current or a past revision. The values that a screen needs
 * are fetched in batches.
 */

import { base64Encode } from '@bufbuild/protobuf/wire';
import { nameToBytes } from '../../../core/names.ts';
import { baseOf, call, type RequestError } from '../../../core/service.ts';
import { Backoff } from '../../../shared/backoff.ts';
import { type Item, itemIn, type WireItem } from './wire.ts';

interface ValueRequest {
  readonly name: string;
  /** Null for the current revision. */
  readonly at: number | null;
}

const getsMax = 64;
/** During fast scrolling, older requests beyond this limit are dropped. */
const waitingMax = 1_000;
/** The delay that lets a render queue all the values that it needs. */
const batchDelayMs = 10;
/** The maximum total size of cached values. */
const cacheBytesMax = 64 * 1024 * 1024;

export class Values {
  private readonly cache = new Map<string, Item | null>();
  private readonly queue = new Map<string, ValueRequest>();
  private readonly requested = new Set<string>();
  private readonly backoff = new Backoff();
  private bytes = 0;
  private isFetching = false;
  private readonly url: string;
  private readonly subscribe: () => void;
  private readonly changed: () => void;

  /** Each read calls `subscribe`, so that the component that reads re-renders after `changed`. */
  constructor(tenant: string, subscribe: () => void, changed: () => void) {
    this.url = `${baseOf(tenant)}/v1/txn`;
    this.subscribe = subscribe;
    this.changed = changed;
  }

  /** Returns a listed key with its full value, or undefined while the value loads. */
  of(item: Item): Item | undefined {
    if (item.bytes?.length === item.size) return item;
    const { name, revision } = item;
    this.subscribe();
    const found = this.cache.get(`${name}\n${revision}`);
    if (!found) this.enqueue({ name, at: null }, `${name}\n${revision}`);
    return found ?? undefined;
  }

  /** Returns null if the key did not exist at that revision, or undefined while it loads. */
  at(name: string, revision: number): Item | null | undefined {
    this.subscribe();
    const id = `${name}\n@${revision}`;
    const found = this.cache.get(id);
    if (found === undefined) this.enqueue({ name, at: revision }, id);
    return found;
  }

  add(item: Item): void {
    this.put(`${item.name}\n${item.revision}`, item);
  }

  private enqueue(request: ValueRequest, id: string): void {
    if (this.requested.has(id)) return;
    this.queue.set(id, request);
    if (this.isFetching) return;
    this.isFetching = true;
    setTimeout(() => void this.drainQueue(), batchDelayMs);
  }

  private async drainQueue(): Promise<void> {
    while (this.queue.size > 0) {
      // The newest requests come first, because their keys are still on the screen.
      const waiting = [...this.queue].slice(-waitingMax);
      const batch = waiting.slice(-getsMax);
      this.queue.clear();
      for (const [id, request] of waiting.slice(0, -getsMax)) this.queue.set(id, request);
      for (const [id] of batch) this.requested.add(id);
      await this.read(batch);
      this.changed();
    }
    this.isFetching = false;
  }

  private async read(batch: readonly (readonly [string, ValueRequest])[]): Promise<void> {
    const gets = batch.map(([, { name, at }]) => ({
      type: 'get',
      key: base64Encode(nameToBytes(name)),
      encoding: 'base64',
      ...(at !== null && { revision: at }),
    }));
    try {
      const { results } = await call<{ results: readonly { readonly item: WireItem | null }[] }>(
        this.url,
        // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
        { method: 'POST', body: { then: gets } },
      );
      for (const [index, [id, { at }]] of batch.entries()) {
        const wire = results[index]?.item;
        const item = wire ? itemIn(wire) : null;
        if (item) this.add(item);
        if (at !== null) this.put(id, item);
      }
    } catch (error) {
      const { code } = error as RequestError;
      // One large value or one compacted revision fails the whole batch.
      if (/^(reply-too-large|compacted)$/.test(code) && batch.length > 1) {
        const middle = Math.ceil(batch.length / 2);
        await this.read(batch.slice(0, middle));
        await this.read(batch.slice(middle));
      } else if (!/^(reply-too-large|compacted)$/.test(code)) {
        // Visible keys are requested on every frame, so the retry is delayed.
        await new Promise((resolve) => setTimeout(resolve, this.backoff.nextMs()));
        for (const [id] of batch) this.requested.delete(id);
      }
    }
  }

  private put(id: string, item: Item | null): void {
    if (this.bytes > cacheBytesMax) {
      this.cache.clear();
      this.requested.clear();
      this.bytes = 0;
    }
    this.cache.set(id, item);
    this.bytes += id.length + (item?.size ?? 0);
  }
}
