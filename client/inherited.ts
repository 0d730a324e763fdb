/** Options may be an instance of a class with getters, or inherit defaults. A spread would drop both. */

/**
 * Returns `given` as a plain object, with those of `names` that it inherits. `names` is a list as in
 * option-names.ts. A plain object is returned unchanged, and so is anything that cannot be options.
 */
export function withInherited<T>(given: T, names: string): T {
  if (isPlain(given) || {}.toString.call(given) !== '[object Object]') return given;
  const copy = { ...given };
  for (const name of names.split(/[! ]/) as (keyof T)[])
    if (name in (given as object)) copy[name] = given[name];
  return copy;
}

export const isPlain = (given: unknown): boolean =>
  !given || Object.getPrototypeOf(given) === Object.prototype;

/** Returns the names of the fields and getters that an object inherits, as a list for `withInherited`. */
export function inheritedNames(object: unknown): string {
  if (isPlain(object)) return '';
  const parent = Object.getPrototypeOf(object);
  const names = Object.entries(Object.getOwnPropertyDescriptors(parent ?? {}))
    // Another realm has its own Object.prototype.
    .filter(([name, { get, enumerable }]) => (get || enumerable) && name !== '__proto__')
    .map(([name]) => name);
  return [...names, inheritedNames(parent)].join(' ');
}
