/**
 * The context of one lock or election call: its requests to the group, and the events that can end
 * its wait. Failures are thrown, and each API (etcd's services, `/v1`) converts them to its own
 * errors.
 */

import { type DescMessage, fromBinary, type MessageShape } from '@bufbuild/protobuf';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { defaultRequestTimeoutMs, timerMaxMs } from '../../common/protocol/limits.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { sleep, steadyDelay, steadyMs } from '../../common/runtime/clock.ts';
import type { Credentials } from '../../group/credentials.ts';
import type { KeepAlive } from '../../group/env.ts';
import type { PreparedRequest } from '../../group/prepare.ts';
import { sendPrepared } from '../../group/send-prepared.ts';
import { WatchSession } from '../../group/watch/session.ts';
import type { RouterEnv } from '../env.ts';

export interface Caller {
  readonly env: RouterEnv;
  readonly tenant: TenantId;
  readonly credentials: Credentials;
  /** Aborted when the client disconnects. */
  readonly signal: AbortSignal | undefined;
  /** The client's deadline, on the steadyMs() clock. Infinity if it waits indefinitely. */
  readonly untilMs: number;
  readonly keepGoing?: KeepAlive | null | undefined;
}

/** The group did not serve the request. */
export class RequestFailed extends Error {
  override readonly name = 'Unanswered';
  readonly error: EtcdErrorName;
  readonly outcomeUnknown: boolean;
  constructor(error: EtcdErrorName, outcomeUnknown: boolean, detail: string) {
    super(detail);
    this.error = error;
    this.outcomeUnknown = outcomeUnknown;
  }
}

/**
 * The wait ended without the lock. `late`: the client's deadline has passed. `gone`: the client has
 * disconnected. `lost`: its key was deleted or its lease has expired.
 */
export class WaitOver extends Error {
  override readonly name = 'WaitOver';
  readonly why: 'late' | 'gone' | 'lost';
  constructor(why: 'late' | 'gone' | 'lost') {
    super(why);
    this.why = why;
  }
}

/** Sends a request to the group. Throws RequestFailed. */
export async function sendRequest<D extends DescMessage>(
  { env, tenant, credentials, keepGoing }: Caller,
  prepared: PreparedRequest,
  response: D,
): Promise<MessageShape<D>> {
  // Each request has its own deadline, because the steps after a long wait must still run.
  const deadline = { atMs: steadyMs() + defaultRequestTimeoutMs, byClient: false };
  const result = await sendPrepared({ env, tenant, credentials, deadline, keepGoing }, prepared);
  if (!result.ok) throw new RequestFailed(result.error, result.outcomeUnknown, result.detail);
  return fromBinary(response, result.response);
}

/**
 * No lease can expire while the group has no leader, so retrying for longer than this gains
 * nothing.
 */
const retryForMs = 60_000;
const pauseMs = 250;
const transientErrors: ReadonlySet<EtcdErrorName> = new Set<EtcdErrorName>([
  ...(['NoLeader', 'LeaderChanged', 'Stopped', 'Timeout', 'TooManyRequests'] as const),
  ...(['NotCapable', 'DeadlineExceeded', 'RateLimited'] as const),
]);

/**
 * Retries a read after transient errors, because a client that waits for a lock can wait for a Raft
 * election too.
 */
export async function readWithRetry<D extends DescMessage>(
  caller: Caller,
  prepared: PreparedRequest,
  response: D,
): Promise<MessageShape<D>> {
  const until = steadyMs() + retryForMs;
  for (;;) {
    try {
      return await sendRequest(caller, prepared, response);
    } catch (error) {
      if (!(error instanceof RequestFailed && transientErrors.has(error.error))) throw error;
      if (caller.signal?.aborted) throw new WaitOver('gone');
      if (steadyMs() >= caller.untilMs) throw new WaitOver('late');
      if (steadyMs() >= until) throw error;
      await sleep(pauseMs);
    }
  }
}

/**
 * Runs `wait` with a watch session, which closes when the caller's deadline passes or its client
 * disconnects. After that, or if no member serves the session any more, its next message is null
 * and `closeReason` returns the error to throw.
 */
export async function withWatchSession<T>(
  { env, tenant, credentials, signal, untilMs }: Caller,
  wait: (session: WatchSession, closeReason: () => WaitOver | RequestFailed) => Promise<T>,
): Promise<T> {
  const session = new WatchSession({ env, tenant, credentials });
  const close = () => session.close();
  const leftMs = steadyDelay(Math.max(0, untilMs - steadyMs()));
  let hasTimedOut = false;
  const onTimeout = () => {
    hasTimedOut = true;
    close();
  };
  const timer = leftMs > timerMaxMs ? undefined : setTimeout(onTimeout, leftMs);
  signal?.addEventListener('abort', close);
  if (signal?.aborted) close();
  try {
    return await wait(session, () => {
      if (signal?.aborted) return new WaitOver('gone');
      return hasTimedOut
        ? new WaitOver('late')
        : new RequestFailed('Timeout', false, 'no member is available');
    });
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener('abort', close);
    session.close();
  }
}
