/** Checks responses against the OpenAPI document. */
import type { OpenApi } from '../../../src/router/openapi/document.ts';
import type { Route } from '../../../src/router/routing/route.ts';

type Content = Readonly<Record<string, { readonly schema: Schema } | undefined>>;

/** Returns the differences from the document. Of a stream, it checks only the first part. */
export async function responseErrors(
  document: OpenApi,
  { method, path, streams }: Pick<Route, 'method' | 'path' | 'streams'>,
  response: Response,
): Promise<string[]> {
  const type = response.headers.get('content-type')?.split(';')[0];
  if (type === 'application/problem+json') {
    const { schemas } = document.components as { schemas: { Problem: Schema } };
    return schemaErrors(schemas.Problem, await response.json());
  }
  const declared =
    document.paths[path.replace('{+', '{')]?.[method.toLowerCase()]?.responses[response.status];
  if (!declared) return [`the status ${response.status} is not described`];
  if (type === undefined) return [];
  const content = { ...(declared.content as Content), ...(declared['x-otherContent'] as Content) };
  const schema = content[type]?.schema;
  if (!schema) return [`${type} is not described`];
  if (schema.type === 'string') {
    await response.body?.cancel();
    return [];
  }
  const text = streams ? await firstMessages(response) : await response.text();
  return (text.match(/\{.*\}/g) ?? []).flatMap((json) => schemaErrors(schema, JSON.parse(json)));
}

async function firstMessages({ body }: Response): Promise<string> {
  let text = '';
  for await (const part of body?.pipeThrough(new TextDecoderStream()) ?? []) {
    text += part;
    if (text.includes('}\n')) break;
  }
  return text;
}

interface Schema {
  readonly type?: string;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly additionalProperties?: boolean | Schema;
}

/** Validates against the subset of JSON Schema that the document uses. Even an open object must declare its fields. */
export function schemaErrors(schema: Schema, value: unknown, at = ''): string[] {
  const choices = schema.anyOf ?? schema.oneOf;
  if (choices) {
    const found = choices.map((item) => schemaErrors(item, value, at));
    return found.some((faults) => faults.length === 0) ? [] : found.flat();
  }
  if ('const' in schema && schema.const !== value) return [`${at} is not ${schema.const}`];
  if (schema.enum && !schema.enum.includes(value)) return [`${at} is none of ${schema.enum}`];
  const type = value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value;
  const isInteger = schema.type === 'integer' && Number.isInteger(value);
  if (schema.type && schema.type !== type && !isInteger) return [`${at} is no ${schema.type}`];
  if (Array.isArray(value))
    return value.flatMap((item, index) =>
      schemaErrors(schema.items ?? {}, item, `${at}[${index}]`),
    );
  if (type !== 'object') return [];
  const fields = value as Record<string, unknown>;
  const missing = (schema.required ?? []).filter((name) => !(name in fields));
  const known = schema.properties ?? {};
  return [
    ...missing.map((name) => `${at}.${name} is missing`),
    ...Object.entries(fields).flatMap(([name, item]) => {
      if (known[name]) return schemaErrors(known[name], item, `${at}.${name}`);
      const { additionalProperties: rest } = schema;
      if (typeof rest === 'object') return schemaErrors(rest, item, `${at}.${name}`);
      return rest === false || Object.keys(known).length > 0
        ? [`${at}.${name} is not described`]
        : [];
    }),
  ];
}
