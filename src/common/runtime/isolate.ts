/**
 * Everything that an isolate remembers from one request to the next. A deployment has one such object
 * for each isolate. A test constructs another one to get an isolate that has just started.
 */
export class Isolate {
  /** Indexed by the number that `perIsolate` has assigned to each cache. */
  readonly caches: (object | undefined)[] = [];
}

let current = new Isolate();
let cacheCount = 0;

/** From now on, all requests use the caches of this isolate. */
export function enterIsolate(isolate: Isolate): void {
  current = isolate;
}

/** Declares a cache. The returned function gets it from the current isolate, and creates it on first use. */
export function perIsolate<Cache extends object>(create: () => Cache): () => Cache {
  const index = cacheCount++;
  return () => {
    current.caches[index] ??= create();
    return current.caches[index] as Cache;
  };
}
