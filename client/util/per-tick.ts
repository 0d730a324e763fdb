/**
 * Returns a function whose calls in one tick share one result of `create`. A Worker finishes the microtasks of a
 * request before it runs another, so no two requests share a result.
 */
export function perTick<T extends object>(create: () => T): () => Promise<T> {
  let shared: T | undefined;
  return async () => {
    // Clearing it afterwards would not be safe, because a request can be aborted at any point.
    shared = undefined;
    await undefined;
    shared ??= create();
    return shared;
  };
}
