/** Options may be an instance of a class with getters, or inherit defaults. A spread would drop both. */
import { tagOf } from './item.ts';
import { defined, isBound } from './query.ts';

/** The options that can be functions. A method with any other name, such as an emitter's `once`, is no option. */
const callbacks = /token|onEvent|waitUntil|reject|schema|ttl/;

/**
 * Returns `given` as a plain object, with those of `names` that it inherits. `names` is a list as in
 * option-names.ts. A plain object is returned unchanged, and so is anything that cannot be options.
 */
export function withInherited<T>(given: T, names: string, isStrict?: boolean): T {
  if (isPlain(given) || tagOf(given) !== 'Object') return given;
  const copy = { ...given };
  const fields = defined(copy as object);
  const bounds = !isStrict && /end/.test(names) && Object.keys(fields).filter(isBound).join();
  for (const name of names.split(/[! ]/) as (keyof T & string)[]) {
    // A getter may describe the same keys in another way. Only `start` and `end` complete each other.
    if (bounds && isBound(name) && /key|prefix/.test(bounds + name)) continue;
    const value = given[name];
    if (typeof value === 'function' ? callbacks.test(name) : value || name in (given as object))
      copy[name] = value;
  }
  return copy;
}

const isPlain = (given: unknown): boolean =>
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
