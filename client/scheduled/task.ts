/** A function with effects outside the tenant, which a task object runs when a scheduled call is due. */
import { Client } from '../client.ts';
import { callsTo, type Service } from '../options.ts';
import { fromJson, type OnlyJson, type Uninferred } from '../procedure/json.ts';
import { Calls } from '../transport/calls.ts';
import { define, definitionKey } from './definition.ts';
import type { CallContext, Schedulable, TaskOptions } from './types.ts';

declare global {
  namespace Cloudflare {
    /** `wrangler types` adds your bindings to this interface. */
    interface Env {}
  }
}

/** The second argument of a task. */
export interface TaskContext extends CallContext {
  /** Your Worker's bindings. */
  readonly env: Cloudflare.Env;
  /** A client of the task's tenant. */
  readonly db: Client;
  /** Aborted at the task's `timeout`. Pass it to `fetch`. */
  readonly signal: AbortSignal;
  /** The same for every attempt of this call, or of its current period, even after a restore. */
  readonly idempotencyKey: string;
}

/** Throw this in a task or a scheduled procedure to end its attempts at once. */
export class NonRetryableError extends Error {
  /** The class of Cloudflare's Workflows has this name too, and the same effect. */
  override readonly name: string = 'NonRetryableError';

  constructor(message?: string, options?: { readonly cause?: unknown }) {
    super(message, options);
    // The leader recognizes a subclass by this property, because it may have its own name.
    Object.defineProperty(this, Symbol.for('quorate.nonRetryable'), { value: true });
  }
}

/**
 * Defines a function for `tx.schedule` that may use `env` and `fetch`. List it in `withProcedures`. It is retried if it
 * throws, or returns an `Error` or a `Response` with a status of 400 or more. If it returns another failure, such as
 * `{ error }`, its call is set aside. It can also run again after a crash, always with the same `idempotencyKey`. Its input
 * must be JSON.
 *
 * @example
 * const notify = task('notify', async (order: { id: number }, { idempotencyKey, signal }) => {
 *   const headers = { 'idempotency-key': idempotencyKey };
 *   const request = { method: 'POST', headers, body: JSON.stringify(order), signal };
 *   const response = await fetch('https://warehouse.example.com/orders', { ...request, redirect: 'manual' });
 *   if (!response.ok) throw new Error(`the warehouse returned ${response.status}`);
 * });
 */
export function task<Input = undefined>(
  name: string,
  work: ((input: Input, context: TaskContext) => unknown) & Uninferred<OnlyJson<Input>>,
  options?: TaskOptions<Input>,
): Schedulable<Input> {
  const run = async (
    input: string,
    { firstAttemptMs, ...attempt }: Omit<TaskContext, 'env' | 'db'> & { firstAttemptMs: number },
    env: Cloudflare.Env,
    store: Service,
  ) => work(fromJson(input) as Input, { ...attempt, env, db: clientOf(store, firstAttemptMs) });
  const definition = { ...define('task', name, work, options), run };
  return Object.defineProperty({}, definitionKey, { value: definition }) as Schedulable<Input>;
}

/** A retry can come after the tenant has forgotten a `once` key, so its writes state their age (consensus rule 26). */
function clientOf(store: Service, firstAttemptMs: number): Client {
  const calls = callsTo(store, {});
  if (!firstAttemptMs) return new Client(calls);
  const taskAgeMs = () => Math.max(1, Date.now() - firstAttemptMs);
  return new Client(new Calls({ ...calls.settings, taskAgeMs }));
}
