/**
 * Which services accept `POST /v1/batch`. An empty batch finds that out, because a browser reports a
 * refusal by CORS like a lost response, after which a write could not be sent again. All clients in a
 * process or isolate share the record, which holds no I/O.
 */
import { setRecent } from '../util/recent.ts';
import { nowMs } from '../util/time.ts';
import type { Binding } from './request.ts';

/** The most calls in a batch, or 0 until `retryAtMs`. */
type Support = { readonly callsMax: number; readonly retryAtMs: number };

const retryAfterMs = 60_000;
const byBinding = new WeakMap<object, Map<string, Support>>();

export class BatchSupport {
  private readonly byBase: Map<string, Support>;

  constructor(binding: Binding | null) {
    const owner = binding ?? globalThis;
    this.byBase = byBinding.get(owner) ?? new Map();
    byBinding.set(owner, this.byBase);
  }

  /** Returns 0 unless the service is known to accept batches. */
  callsMaxAt(base: string): number {
    return this.byBase.get(base)?.callsMax ?? 0;
  }

  mayProbe(base: string): boolean {
    return (this.byBase.get(base)?.retryAtMs ?? 0) <= nowMs();
  }

  accept(base: string, callsMax: number): void {
    setRecent(this.byBase, base, { callsMax, retryAtMs: Infinity });
  }

  /** Calls are sent alone for a while. */
  suspend(base: string): void {
    setRecent(this.byBase, base, { callsMax: 0, retryAtMs: nowMs() + retryAfterMs });
  }
}

/** How the source of `fetch` reads in browsers, Workers and Bun, in Node, and in versions of Deno. */
const ownSource =
  /^function fetch\(\) \{\s*\[native code\]|internal\/deps\/undici|execute 'fetch'|\blazyFetch\(\)\.fetch\(/;
const isOwn = new WeakMap<object, boolean>();

/**
 * Whether requests go straight to the runtime. A wrapper may treat each call differently, for example by adding
 * its caller's credentials, or by interrupting its render. A framework can install one at any time.
 */
export function isUnwrapped(binding: Binding | null): boolean {
  if (binding) return Object.prototype.toString.call(binding) === '[object Fetcher]';
  const own = globalThis.fetch;
  return (
    !!own &&
    isOwn.getOrInsertComputed(own, () => ownSource.test(Function.prototype.toString.call(own)))
  );
}
