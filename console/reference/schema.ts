/** The subset of JSON Schema that the OpenAPI document uses, and its description in words. */
export interface Schema {
  readonly type?: string;
  readonly description?: string;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly default?: unknown;
  readonly minimum?: number;
  readonly maximum?: number;
  readonly minLength?: number;
  readonly maxLength?: number;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly additionalProperties?: boolean | Schema;
}

const choicesOf = ({ anyOf, oneOf }: Schema): readonly Schema[] => anyOf ?? oneOf ?? [];

/** Returns the object schemas that a value or its items can have, one for each variant. */
export function shapesOf(schema: Schema): readonly Schema[] {
  if (schema.properties) return [schema];
  return [...choicesOf(schema), ...(schema.items ? [schema.items] : [])].flatMap(shapesOf);
}

/** Returns a type such as "integer", "array of string" or "object or null". */
export function typeOf(schema: Schema): string {
  if ('const' in schema) return String(schema.const);
  if (schema.enum) return schema.enum.join(' | ');
  const choices = [...new Set(choicesOf(schema).map(typeOf))];
  if (choices.length > 0) return choices.join(' or ');
  if (schema.items) return `array of ${typeOf(schema.items)}`;
  if (typeof schema.additionalProperties === 'object')
    return `object of ${typeOf(schema.additionalProperties)}`;
  return schema.type ?? 'any';
}

/**
 * Returns limits such as "1 to 1,000" or "at most 64 characters", or an empty string if there are
 * none.
 */
export function limitsOf(schema: Schema): string {
  const [first, second] = choicesOf(schema);
  const {
    minimum = 0,
    maximum,
    maxLength,
    ...rest
  } = second?.type === 'null' ? { ...first, ...schema } : schema;
  const limits: string[] = [];
  if (maximum !== undefined && maximum < Number.MAX_SAFE_INTEGER)
    limits.push(`${minimum.toLocaleString('en')} to ${maximum.toLocaleString('en')}`);
  if (maxLength !== undefined) limits.push(`at most ${maxLength} characters`);
  if (/^(string|number|boolean)$/.test(typeof rest.default) && rest.default !== '')
    limits.push(`${JSON.stringify(rest.default)} by default`);
  return limits.join(', ');
}
