/** Loads data for a component, and keeps it up to date while the page is awake. */

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { isAwake } from '../core/awake.ts';
import { isRetryable, type RequestError, recheckTenant } from '../core/service.ts';
import { Backoff } from './backoff.ts';

export interface QueryResult<T> {
  /**
   * Null until the first response arrives. The previous data stays while a refetch is in flight.
   */
  readonly data: T | null;
  readonly fault: RequestError | null;
  /** Repeats the request now, for example after a change. */
  readonly refetch: () => void;
}

/** If the first request fails, a page that refreshes rarely would stay empty for a whole interval. */
const earlyRetriesMax = 3;

/**
 * Calls `load` when the component mounts, when `dependencies` change, and after a retryable
 * failure. `everyMs` enables polling, which keeps a tenant awake, so it should be no faster than
 * the user can follow.
 */
export function useQuery<T>(
  load: (signal: AbortSignal) => Promise<T>,
  dependencies: readonly unknown[],
  everyMs = 0,
  /** Multiplies `everyMs` after a result that was expensive to load. */
  slowdownAfter: (data: T) => number = () => 1,
): QueryResult<T> {
  const [{ data, fault }, set] = useState<Pick<QueryResult<T>, 'data' | 'fault'>>({
    data: null,
    fault: null,
  });
  const [refetchCount, setRefetchCount] = useState(0);
  const awake = isAwake.value;
  useEffect(() => {
    if (!awake) return;
    const controller = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const backoff = new Backoff();
    let earlyRetries = earlyRetriesMax;
    const run = async () => {
      let nextMs = everyMs;
      try {
        const data = await load(controller.signal);
        earlyRetries = 0;
        nextMs *= slowdownAfter(data);
        if (!controller.signal.aborted) set({ data, fault: null });
      } catch (error) {
        const fault = error as RequestError;
        if (!controller.signal.aborted) set(({ data }) => ({ data, fault }));
        if (isRetryable(fault) && (everyMs === 0 || earlyRetries-- > 0)) nextMs = backoff.nextMs();
      }
      if (nextMs > 0 && !controller.signal.aborted) timer = setTimeout(run, nextMs);
    };
    void run();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [...dependencies, refetchCount, awake]);
  return { data, fault, refetch: () => setRefetchCount((n) => n + 1) };
}

/** The placeholder of a page that has no data yet: the error, or a loading indicator. */
export function Waiting({ fault }: { readonly fault: RequestError | null }): JSX.Element {
  // The cause may be the tenant's state, both when the page fails and when it recovers.
  useEffect(() => {
    if (!fault) return;
    recheckTenant();
    return recheckTenant;
  }, [fault?.code]);
  if (!fault || fault.code === 'unreachable') return <p class="hint is-loading">Loading…</p>;
  const [title, text] = reasons[fault.code] ?? ['Could not load this page', fault.message];
  return (
    <div class="reason">
      <h1>{title}</h1>
      <p>{text}</p>
    </div>
  );
}

/** The warning on a page that shows outdated data. The header reports a lost connection. */
export function Stale({ fault }: { readonly fault: RequestError | null }): JSX.Element | null {
  if (!fault || fault.code === 'unreachable') return null;
  return (
    <p class="fault" role="status">
      This page may be out of date: {fault.message}
    </p>
  );
}

const reasons: Readonly<Record<string, readonly [string, string]>> = {
  'permission-denied': [
    'Permission denied',
    'Your token does not have access to this page. Ask an administrator for a token that does.',
  ],
  'no-leader': [
    'This tenant has no leader',
    'See the Members page for the cause. This page loads as soon as a leader is elected.',
  ],
  'tenant-suspended': [
    'This tenant is suspended',
    'Its data is kept, but cannot be accessed until an operator resumes the tenant.',
  ],
  'tenant-not-found': ['Tenant not found', 'Check the name, or ask an operator to create it.'],
};
