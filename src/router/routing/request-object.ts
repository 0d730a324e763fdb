/** The schema of an object in a request. Go and Jackson write an unset field as null. */
import * as v from 'valibot';

/**
 * Omitting one of these fields lifts a limit or a guard, or makes a choice that cannot be undone. A
 * null that was computed by mistake must not do that, so it is rejected. For a name that is a guard
 * only in some requests, use `v.exactOptional` there.
 */
const guards: ReadonlySet<string> = new Set([
  'all_or_nothing',
  'at',
  'by',
  'deployment',
  'dry_run',
  'end',
  'if_empty',
  'jurisdiction',
  'link',
  'max',
  'min',
  'prefixes',
  'start',
  'tenant_id',
  'ttl',
  'unchanged_since',
]);

/**
 * Rejects unknown fields, and reads null like a missing value in each optional field that is not a
 * guard. The output has no additional nulls, so its type stays that of `entries`.
 */
export function requestObject<const Entries extends v.ObjectEntries>(entries: Entries) {
  const lenient = Object.entries(entries).map(([name, schema]) => [
    name,
    isOptional(schema) && !guards.has(name) ? withNullAsUnset(schema) : schema,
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
