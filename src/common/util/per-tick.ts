/** Concurrent calls take slightly different paths, so they drift apart by up to this many microtasks. */
export const driftMax = 32;

/**
 * Returns a function whose calls in one tick share one result of `create`. The runtime finishes the
 * microtasks of an invocation before it runs another, so no two invocations share a result.
 */
export function perTick<T>(): (create: () => T | Promise<T>) => Promise<T> {
  let shared: T | Promise<T> | undefined;
  return async (create) => {
    // Clearing it afterwards would not be safe, because an invocation can be aborted at any point.
    shared = undefined;
    for (let waited = 0; waited < driftMax; waited++) await undefined;
    shared ??= create();
    return shared;
  };
}
