/**
 * Calls that background work makes from inside a member's Durable Object. Cloudflare limits their
 * number and their depth for each invocation, so they go through the object's `Invocation`
 * (node-do/peers/invocation.ts). The router's calls never wait.
 */

/** Carries the depth of a call in its chain of calls. A call without it comes from a Worker. */
export const depthHeader = 'quorate-depth';

/**
 * A member that is called at this depth leaves its background calls to its next event. It can still send Raft
 * messages at once (node-do/peers/peers.ts).
 */
export const backgroundDepthMax = 5;

/**
 * An `internal` call goes to a Durable Object or another binding, such as R2, and an `external` one
 * to the Internet.
 */
export type SubrequestKind = 'internal' | 'external';

export type Subrequest<T> = (depth: number, signal?: AbortSignal) => Promise<T>;

/** A tenant's ID and a slot, or the name of a service such as a bucket. */
export interface Target {
  readonly name: string;
  readonly slot?: number;
  /** The caller would rather count a slow object as unreachable than wait for it. */
  readonly isBrief?: true;
  readonly isBucket?: true;
  /** The call is not repeated, so it goes first and may wait longer. */
  readonly isUrgent?: boolean;
}

export interface Subrequests {
  /** Calls may also wait for each other (control/jobs/connections.ts). */
  readonly hasQueue?: true;
  /** Runs `call` as soon as the limits allow it. Throws NotSent if that takes too long. */
  run<T>(kind: SubrequestKind, call: Subrequest<T>, target?: Target): Promise<T>;
}

export interface SubrequestEnv {
  /** If present, all calls to members go through it. */
  readonly subrequests?: Subrequests;
}

/**
 * Makes the calls of a binding's methods, or of `globalThis.fetch`, count against the invocation.
 * All methods that are used must be asynchronous.
 */
export function limited<T extends object>(
  env: SubrequestEnv,
  kind: SubrequestKind,
  target: T,
  service: Target = { name: 'the webhook' },
): T {
  const { subrequests } = env;
  if (subrequests === undefined) return target;
  return new Proxy({} as T, {
    get(_, name) {
      const method: unknown = Reflect.get(target, name);
      if (typeof method !== 'function') return method;
      return (...values: unknown[]) =>
        subrequests.run(kind, () => method.apply(target, values), service);
    },
  });
}

/** Runs `work`, which makes one call, once the limit on subrequests allows it. So its timeout excludes the time in the queue. */
export function asSubrequest<Env extends SubrequestEnv, T>(
  env: Env,
  target: Target,
  work: (env: Env) => Promise<T>,
): Promise<T> {
  if (!env.subrequests?.hasQueue) return work(env);
  const start: Subrequest<T> = (depth, signal) => {
    const subrequests: Subrequests = { run: (_, call) => call(depth, signal) };
    return work({ ...env, subrequests });
  };
  return env.subrequests.run('internal', start, target);
}
