/** The schema of an object in a request. Go and Jackson write an unset field as null. */
import * as v from 'valibot';

/** A null that was computed by mistake must not lift these limits, so it is rejected. */
const limits: ReadonlySet<string> = new Set([
  'min',
  'max',
  'ttl',
  'start',
  'end',
  'prefixes',
  'unchanged_since',
]);

/**
 * Rejects unknown fields, and reads null like a missing value in each optional field that is not a
 * limit. The output has no additional nulls, so its type stays that of `entries`.
 */
export function requestObject<const Entries extends v.ObjectEntries>(entries: Entries) {
  const lenient = Object.entries(entries).map(([name, schema]) => [
    name,
    isOptional(schema) && !limits.has(name) ? withNullAsUnset(schema) : schema,
  ]);
  return v.strictObject(Object.fromEntries(lenient) as Entries);
}

type Optional = v.OptionalSchema<v.GenericSchema, unknown>;

const isOptional = (schema: { readonly type: string }): schema is Optional =>
  schema.type === 'optional';

function withNullAsUnset(schema: Optional): v.GenericSchema {
  // Null has a meaning of its own in such a field.
  if (schema.wrapped.type === 'nullable') return schema;
  if (schema.default !== undefined) return v.nullish(schema.wrapped, schema.default);
  return v.pipe(
    v.nullish(schema.wrapped),
    v.transform((value) => value ?? undefined),
  );
}
