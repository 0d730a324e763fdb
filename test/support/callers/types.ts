/** The messages between the two halves of the rig of failing callers (rig.ts). */

export interface Fault {
  /**
   * - `disconnect`: the visitor leaves. Only work under `waitUntil` continues, and no `finally` runs.
   * - `waitUntil`: the visitor leaves, and the time for `waitUntil` runs out during the same call.
   * - `reset`: the caller is a Durable Object, and is reset.
   * - `loss`: this request or its response is lost. The caller continues.
   * - `subrequests`: the platform refuses this call and all later ones.
   */
  readonly kind: 'disconnect' | 'waitUntil' | 'reset' | 'loss' | 'subrequests';
  /** Counts from 1. */
  readonly call: number;
  /** Before the call leaves, or after it was served but before the caller has the response. */
  readonly when: 'before' | 'after';
}

export interface RunOptions {
  /**
   * How `caller.db` and `caller.kv` reach Quorate. With `router`, the caller is the deployed
   * Worker's own invocation, so faults strike its calls to the members. Default: `store`.
   */
  readonly via?: 'store' | 'batch' | 'binding' | 'router';
  readonly fault?: Fault;
  /** The visitor disconnects after this time, whatever the caller is doing. */
  readonly leaveAfterMs?: number;
  /** How long `waitUntil` lasts after the response or a disconnect. Default: 30 s, as on Cloudflare. */
  readonly waitUntilMs?: number;
  /** Runs the program in a new Durable Object. */
  readonly inObject?: boolean;
}

export interface Run extends RunOptions {
  readonly program: string;
  readonly args: unknown;
}

export interface Report {
  /** `ended` means that the visitor got no response. Work under `waitUntil` may still be running. */
  state: 'returned' | 'threw' | 'ended';
  value?: unknown;
  error?: { readonly message: string; readonly code?: string; readonly outcome?: string };
  calls: number;
  /** Whether the program got as far as its fault. */
  isStruck: boolean;
}
