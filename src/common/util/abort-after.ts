/**
 * Runs `work` with a signal that aborts after `ms`. AbortSignal.timeout cannot be canceled when the
 * work is done. The runtime fires one timer at a time, so the leftover timers of a busy leader's
 * calls would delay all its other timers for seconds.
 */
export async function abortAfter<T>(
  ms: number,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(new Error('timed out')), ms);
  try {
    return await work(controller.signal);
  } finally {
    clearTimeout(timer);
  }
}
