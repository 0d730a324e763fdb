/** The types that describe a client's settings and its requests. */
import type { EventHandler } from '../events.ts';
import type { Duration } from '../util/time.ts';
import type { Shape } from './shape.ts';

/** A Worker's service binding, or any other object with a compatible `fetch` method. */
export interface Binding {
  fetch(url: string, init?: object): Promise<unknown>;
}

export interface CallOptions {
  /** Time limit for the call, including retries. Default: the client's `timeout`. */
  readonly timeout?: Duration | undefined;
  /** Aborts the call. A write that was already sent may still take effect. */
  readonly signal?: AbortSignal | undefined;
}

export interface Settings {
  readonly binding: Binding | null;
  /** The URL of each node, with `/t/{tenant}` and without `/v1`. */
  readonly bases: readonly string[];
  readonly token: string | undefined | (() => string | undefined | Promise<string | undefined>);
  readonly cf?: unknown;
  /** The options of `fetch` that bypass caches. */
  readonly uncached: object;
  readonly timeoutMs: number;
  /** The limit for all pages of a list together. Unlike `timeoutMs`, it has no default. */
  readonly listMs: number;
  readonly attemptMs: number;
  /** The default for a write's `once`. */
  readonly once: boolean;
  readonly concurrency?: number | undefined;
  readonly queue?: number | undefined;
  readonly breaker?: boolean | undefined;
  readonly waitUntil?: ((work: Promise<unknown>) => void) | undefined;
  readonly emit: EventHandler;
  /** Only the client of a task that is retried has this. It returns the time since the call's first attempt. */
  readonly taskAgeMs?: () => number;
}

export interface ApiRequest {
  /** Receives the request instead of the client's own binding. */
  readonly binding?: Binding | null;
  readonly method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE';
  /** The path and query, starting with `/v1`. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array | ReadableStream | undefined;
  /**
   * A `once` request is a write that takes effect once however often it is sent, by its nature or
   * through an idempotency key.
   */
  readonly kind: 'read' | 'write' | 'once';
  readonly options?: CallOptions | undefined;
  /**
   * The fields that the response must have. Any other response is treated as not coming from
   * Quorate.
   */
  readonly shape?: Shape;
  /**
   * Makes one attempt per node, bypassing the queue and the circuit breaker. For callers that
   * schedule their own retries.
   */
  readonly single?: boolean;
  /** Keeps or ends a lock, lease or claim, so it is sent before queued calls, and even while the circuit is open. */
  readonly isFinal?: boolean;
  /** The call expects to share a request, so only that request counts toward the default `concurrency`. */
  readonly lacksPermit?: boolean;
  /** Returns the time since the first attempt that may have taken effect, if there was one. */
  readonly ageMs?: (() => number) | undefined;
  /** The caller has chosen the idempotency key, so an earlier attempt of its task may have sent it too. */
  readonly hasChosenKey?: boolean;
  /** Replaces the client's token. */
  readonly token?: string;
  /** Called if an attempt has failed or was abandoned, but may take effect. */
  readonly onUnknown?: () => void;
  /** If the response is larger than this, it is not read, and the call returns undefined. */
  readonly bytesMax?: number | undefined;
  /** Accepts a 204 response, for which the call returns undefined. */
  readonly mayBeEmpty?: boolean;
  /** Receives the headers and status of each response. */
  readonly onHeaders?: (headers: Headers, status: number) => void;
}
