/** A client's running live stores. A new store starts from their data, and they all notice a new user's token. */
import { callerOf, checkTokenEveryMs } from '../transport/caller.ts';
import type { Calls } from '../transport/calls.ts';
import { setRecent } from '../util/recent.ts';
import { after, onAbort } from '../util/time.ts';
import { type Content, isNewer, type LiveQuery } from './query.ts';

export interface RunningStore {
  readonly query: LiveQuery;
  readonly content: Content | null;
  /** Receives a string that identifies the user of the client's current token. */
  setCaller(caller: string): void;
  /** Ends the store's watch, and reads its keys again. */
  restart(): void;
}

const stoppedMax = 32;

const byClient = new WeakMap<Calls, RunningStores>();

export function runningStoresOf(calls: Calls): RunningStores {
  return byClient.getOrInsertComputed(calls, () => new RunningStores(calls));
}

class RunningStores {
  private readonly calls: Calls;
  private readonly stores = new Set<RunningStore>();
  /** The content of the stores that stopped last, by their query's ID. A router may mount them again with an old `initial`. */
  private readonly stopped = new Map<string, Content | null>();
  private isTokenFailing = false;
  private cancelCheck: (() => void) | undefined;

  constructor(calls: Calls) {
    this.calls = calls;
  }

  /** The store counts as running until `signal` is aborted. */
  add(store: RunningStore, signal: AbortSignal): void {
    this.stores.add(store);
    onAbort(signal, () => {
      this.stores.delete(store);
      setRecent(this.stopped, store.query.id, store.content, stoppedMax);
      if (this.stores.size === 0) this.cancelCheck?.();
    });
    if (typeof this.calls.settings.token === 'function') void this.checkToken();
  }

  /** Returns the newest content of the same keys and tenant. */
  newest(query: LiveQuery, content: Content | null): Content | null {
    const stopped = this.stopped.get(query.id) ?? null;
    let newest = isNewer(stopped, content) ? stopped : content;
    for (const store of this.stores)
      if (store.query.id === query.id && isNewer(store.content, newest)) newest = store.content;
    return newest;
  }

  private async checkToken(): Promise<void> {
    this.cancelCheck?.();
    this.cancelCheck = after(checkTokenEveryMs, () => void this.checkToken());
    let token: string | undefined;
    try {
      token = await this.calls.token(this.calls.begin({}));
    } catch {
      // This may be a sign-out or a failed refresh. The stores keep their data, and their reads report the error.
      if (!this.isTokenFailing) for (const store of this.stores) store.restart();
      this.isTokenFailing = true;
      return;
    }
    this.isTokenFailing = false;
    const caller = callerOf(token || '');
    for (const store of [...this.stores]) store.setCaller(caller);
  }
}
