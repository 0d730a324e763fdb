/**
 * Returns the object that identifies a client's store in a cache, and the tenant if the binding names one.
 * `openStore` returns a new binding each time, which names its namespace and tenant in `cacheKey`.
 */
export function cacheOwnerOf(binding: unknown, fallback: object): [object, string?] {
  const { cacheKey } = Object(binding);
  return (Array.isArray(cacheKey) ? cacheKey : [binding ?? fallback]) as [object, string?];
}
