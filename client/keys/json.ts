/** Serializes a value for storage, and refuses one whose content JSON would lose. */
import { invalid, QuorateError } from '../errors.ts';
import { isInstance, kindOf, prototypesOf, tagOf } from '../util/tag.ts';

type Fields = Record<string, unknown>;

/** Names a part of a value in an error. */
export const fieldName = (path: readonly string[]): string =>
  path.length > 0 ? `the field "${path.join('.')}"` : 'the value';

/** `what` names the value in an error. Bytes inside the value are allowed only if a schema will restore them. */
export function jsonOf(value: unknown, what: string, hasSchema = false): string {
  /** The objects that are being serialized, from the outermost, and the path to the current part. */
  const holders: unknown[] = [];
  const path: string[] = [];
  const refuse = (loss: string, cause?: unknown) =>
    invalid(`${what} cannot be stored as JSON: ${fieldName(path.slice(1))} ${loss}`, cause);
  function check(this: Fields, name: string, part: unknown): unknown {
    holders.length = path.length = holders.lastIndexOf(this) + 1;
    path.push(name);
    // `part` is the result of `toJSON`, which hides a Buffer and an invalid Date.
    const given = typeof part === 'object' ? this[name] : part;
    const loss = holders.includes(part)
      ? 'contains itself; remove the cycle'
      : lossOf(given, part, this, hasSchema);
    if (loss) throw refuse(loss);
    if (typeof part === 'object') holders.push(part);
    return part;
  }
  let text: string | undefined;
  try {
    text = JSON.stringify(value, check);
  } catch (error) {
    if (error instanceof QuorateError) throw error;
    throw invalid(`${what} cannot be stored as JSON: ${error}`, error);
  }
  if (text === undefined) throw refuse('is undefined; store null, or delete the key');
  return text;
}

const usePlainData = 'use plain data, such as objects, arrays and strings';

/** Describes what JSON would lose of one part, apart from its own parts. */
function lossOf(given: unknown, part: unknown, holder: Fields, hasSchema: boolean): string | false {
  if (typeof part === 'string' || typeof part === 'boolean' || part === undefined) return false;
  if (typeof part === 'number') return !Number.isFinite(part) && `is ${part}; use a finite number`;
  if (typeof part === 'function')
    // An instance may have its methods in fields.
    return (Array.isArray(holder) || !isInstance(holder)) && `is a function; ${usePlainData}`;
  if (typeof part !== 'object') return `is ${kindOf(part)}; convert it to a string`;
  if (part === null)
    return tagOf(given) === 'Date' && 'is an invalid Date; check how it was created';
  if (tagOf(given) === 'Uint8Array' && hasSchema) return false;
  if (ArrayBuffer.isView(given) || ArrayBuffer.isView(part))
    return `is ${kindOf(given)}; use base64, or a Uint8Array with a schema`;
  if (Array.isArray(part)) {
    const last = Object.keys(part).at(-1) ?? '0';
    return (
      !/^\d+$/.test(last) && `is an array with the property "${last}"; copy it with [...array]`
    );
  }
  if (/^(Number|String|Boolean)$/.test(tagOf(part)))
    return lossOf(undefined, part.valueOf(), holder, hasSchema);
  return isInstance(part) && lossOfInstance(part as Fields);
}

/** JSON keeps only an instance's own enumerable fields. */
function lossOfInstance(instance: Fields): string | false {
  const tag = tagOf(instance);
  const kind = kindOf(instance);
  if (tag === 'Error' || instance instanceof Error)
    return `is ${kind}; store its message and the other fields that you need`;
  // A built-in class, such as Map, has its content in internal slots, even if a subclass adds fields.
  if (tag !== 'Object' && tag in globalThis) return `is ${kind}; ${usePlainData}`;
  const hidden = hiddenFieldOf(instance);
  const remedy = 'give it a toJSON method, or copy its data into a plain object';
  if (hidden) return `is ${kind} whose "${hidden}" is not a public field of its own; ${remedy}`;
  return Object.keys(instance).length === 0 && `is ${kind} without public fields; ${remedy}`;
}

/** Returns an inherited default, or a getter that has no result without the instance's private fields. */
function hiddenFieldOf(instance: Fields): string | undefined {
  const publicCopy = Object.setPrototypeOf(
    Object.fromEntries(Object.entries(instance)),
    Object.getPrototypeOf(instance),
  );
  for (const parent of prototypesOf(instance)) {
    const isClass = Object.hasOwn(parent, 'constructor');
    for (const [name, { get, value }] of Object.entries(Object.getOwnPropertyDescriptors(parent))) {
      if (Object.hasOwn(publicCopy, name)) continue;
      const isHidden = get
        ? !hasResult(get, publicCopy) && hasResult(get, instance)
        : !isClass && value !== undefined && typeof value !== 'function';
      if (isHidden) return name;
    }
  }
  return undefined;
}

function hasResult(getter: () => unknown, object: object): boolean {
  try {
    return getter.call(object) !== undefined;
  } catch {
    return false;
  }
}
