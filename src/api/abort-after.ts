/**
 * Does work whose signal aborts after `ms`. AbortSignal.timeout cannot be cancelled when the work is done.
 * The runtime fires one timer at a time, so the leftover timers of a busy leader's calls would delay all
 * its other timers for seconds.
 */
export async function abortAfter<T>(
  ms: number,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const late = new AbortController();
  const timer = setTimeout(() => late.abort(new Error('timed out')), ms);
  try {
    return await work(late.signal);
  } finally {
    clearTimeout(timer);
  }
}
