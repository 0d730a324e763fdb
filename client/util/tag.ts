/** Unlike `instanceof`, this recognizes objects from another realm, such as Jest's sandbox. */
export const tagOf = (value: unknown): string => ({}).toString.call(value).slice(8, -1);

/** Returns the prototypes of an object, without the last one, which is its realm's `Object.prototype`. */
export function prototypesOf(object: object): object[] {
  const parent: object | null = Object.getPrototypeOf(object);
  return parent && Object.getPrototypeOf(parent) ? [parent, ...prototypesOf(parent)] : [];
}

export const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null;

/** Whether the object is not a plain one. An array counts as an instance. */
export const isInstance = (object: object) => prototypesOf(object).length > 0;

/** Returns the type of a value with its article, such as "a BigInt" or "an Error". */
export function kindOf(value: unknown): string {
  const name: string = Object(value).constructor?.name || tagOf(value);
  return `${/^[AEIO]/.test(name) ? 'an' : 'a'} ${name}`;
}
