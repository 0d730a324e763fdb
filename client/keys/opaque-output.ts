/**
 * Finds the parts of a schema's output that JSON does not show in full, such as a closure or an instance with private
 * fields. The caller may have seen a field through such a part, and then deleted it.
 */
import { isInstance, isObject, tagOf } from '../util/tag.ts';
import { plainFormOf } from './schema-output.ts';

/** Whether `output`, which the schema returns for `merged`, may reveal a field that `written` lacks. */
export function mayRevealRestored(output: unknown, merged: unknown, written: unknown): boolean {
  // A part comes from the field of the same name, if there is one.
  if (merged !== undefined && !hasMoreFields(merged, written)) return false;
  const part = plainFormOf(output);
  if (!isObject(part)) return typeof part === 'function';
  if (ArrayBuffer.isView(part) || /^(Date|URL|Temporal\..+)$/.test(tagOf(part))) return false;
  if ('toJSON' in part || (!Array.isArray(part) && isInstance(part))) return true;
  return Object.entries(part).some(([name, field]) =>
    mayRevealRestored(field, fieldOf(merged, name), fieldOf(written, name)),
  );
}

export function hasMoreFields(merged: unknown, written: unknown): boolean {
  if (written === undefined) return true;
  return (
    isObject(merged) &&
    Object.entries(merged).some(([name, field]) => hasMoreFields(field, fieldOf(written, name)))
  );
}

const fieldOf = (json: unknown, name: string) =>
  isObject(json) && Object.hasOwn(json, name) ? json[name] : undefined;
