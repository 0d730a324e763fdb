/**
 * Generates the OpenAPI 3.1 document from the route tables, so that it cannot differ from what is
 * served. Routes with the same method and path become one operation, as OpenAPI requires.
 */
import * as v from 'valibot';
import type { Candidate } from '../../common/protocol/responses/admin.ts';
import { tenantSchema } from '../../common/protocol/responses/tenant.ts';
import { problemFields } from '../../common/protocol/responses/v1.ts';
import { problems } from '../routing/problems.ts';
import type { Content, Route } from '../routing/route.ts';
import { schemaOf } from './fields.ts';
import type { OperationDoc } from './operations/common.ts';
import { operationDocOf } from './operations.ts';
import { everywhere, problemsOf } from './problems.ts';
import { groups, parameterTexts, whoTexts } from './texts.ts';

type Json = Readonly<Record<string, unknown>>;

export interface Parameter {
  readonly name: string;
  readonly in: 'path' | 'query' | 'header';
  readonly required: boolean;
  readonly description: string;
  readonly schema: Json;
  readonly example?: unknown;
}

export interface Operation {
  readonly operationId: string;
  readonly tags: readonly string[];
  readonly summary: string;
  readonly description?: string;
  readonly parameters: readonly Parameter[];
  readonly requestBody?: { readonly required: boolean; readonly content: Json };
  readonly responses: Readonly<Record<string, Json>>;
  /** Examples for curl and the client library, in the extension field that OpenAPI viewers read. */
  readonly 'x-codeSamples': readonly { readonly lang: string; readonly source: string }[];
  /** The operation's own error codes, in addition to the document's `x-problems.everywhere`. */
  readonly 'x-problems': readonly string[];
  /** Whether the operation can delete or replace data, or disrupt a tenant. */
  readonly 'x-destructive': boolean;
}

export interface OpenApi {
  readonly openapi: string;
  readonly info: { readonly title: string; readonly version: string; readonly description: string };
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly [more: string]: unknown;
}

export function describeRoutes(routes: readonly Route[]): OpenApi {
  const paths: Record<string, Record<string, Operation>> = {};
  for (const group of Map.groupBy(routes, ({ method, path }) => `${method} ${path}`).values()) {
    // The route without a `when` condition comes first.
    const rows = group.toSorted((a, b) => Number('when' in a) - Number('when' in b));
    const [{ method, path }] = rows as [Route];
    const plain = path.replace('{+', '{');
    const operation = operationOf(rows as [Route, ...Route[]]);
    paths[plain] = { ...paths[plain], [method.toLowerCase()]: operation };
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Quorate',
      version: '1',
      description:
        'A strongly consistent key-value store. Each path is also available under `/t/{tenant}`. Errors are returned as problem details (RFC 9457).',
    },
    // The URL is relative to this document, so it is correct under any mount path or tenant prefix.
    servers: [{ url: '.' }],
    // Postman uses only the first entry.
    security: [{ token: [] }, {}],
    paths,
    'x-tagGroups': groups,
    'x-problems': { everywhere, codes: problems },
    components: {
      securitySchemes: { token: { type: 'http', scheme: 'bearer' } },
      schemas: {
        Problem: {
          ...problemSchema,
          properties: { ...problemSchema.properties, ...extraFields() },
        },
      },
    },
  };
}

const problemSchema = {
  type: 'object',
  required: ['type', 'title', 'status', 'code', 'detail', 'retryable', 'outcome'],
  properties: {
    type: { type: 'string', format: 'uri' },
    title: { type: 'string' },
    status: { type: 'integer' },
    code: { type: 'string', enum: Object.keys(problems) },
    detail: { type: 'string' },
    instance: { type: 'string' },
    retryable: {
      type: 'boolean',
      description: 'Whether the same request may succeed if you retry it',
    },
    outcome: { type: 'string', enum: ['not-applied', 'unknown'] },
    creating: { type: 'boolean', description: 'Present if the tenant is still being created' },
  },
} as const;

const candidateSchema = v.strictObject({
  deployment: v.string(),
  started_at: v.string(),
  backup_at: v.string(),
  tenants: v.optional(v.number()),
  restored_from: v.optional(v.string()),
} satisfies Record<keyof Candidate, v.GenericSchema>);

function extraFields(): Json {
  const tenant = v.union([v.string(), tenantSchema]);
  const fields = v.object({
    ...problemFields.entries,
    tenant,
    candidates: v.array(candidateSchema),
  });
  return schemaOf(fields, 'output', 'problem').properties as Json;
}

function operationOf(rows: readonly [Route, ...Route[]]): Operation {
  const [{ method, path, who }] = rows;
  const words = `${method.toLowerCase()} ${path}`.split(/[^a-z0-9]+/i).filter(Boolean);
  const described = operationDocOf(rows[0]);
  const body = rows.map((row) => bodyOf(row, described)).find((candidate) => candidate !== null);
  const [summary = '', ...more] = described.text.split(/(?<=\.) /);
  const { client } = described;
  const description = [...more, whoTexts[who]].filter(Boolean).join(' ');
  return {
    operationId: words.map((word, at) => (at === 0 ? word : capital(word))).join(''),
    tags: [path.startsWith('/admin/') ? 'admin' : areaOf(path)],
    summary: summary.replace(/\.$/, ''),
    ...(description === '' ? {} : { description }),
    parameters: parametersOf(rows, described),
    ...(body ? { requestBody: body } : {}),
    responses: responsesOf(rows, described),
    'x-codeSamples': [
      { lang: 'Shell', source: curlOf(rows[0], described) },
      ...(client === undefined ? [] : [{ lang: 'JavaScript', source: client }]),
    ],
    'x-problems': problemsOf(rows),
    'x-destructive': method !== 'GET' && !described.isHarmless,
  };
}

/** Returns the second segment of a path, such as `kv` or `tenants`. */
const areaOf = (path: string): string => path.split('/')[2] ?? '';

const capital = (word: string) => word.charAt(0).toUpperCase() + word.slice(1);

function parametersOf(rows: readonly [Route, ...Route[]], example: OperationDoc): Parameter[] {
  const found = new Map<string, Parameter>();
  const values = new Map(parametersIn(rows[0].path, example));
  const exampleOf = (name: string, { type }: Json) => {
    const value = values.get(name);
    if (value === undefined) return {};
    if (type === 'boolean') return { example: value === '1' || value === 'true' };
    return { example: type === 'string' ? value : JSON.parse(value) };
  };
  const add = (parameter: Omit<Parameter, 'description'>) =>
    found.set(`${parameter.in} ${parameter.name}`, {
      ...parameter,
      description:
        parameterTexts[`${areaOf(rows[0].path)}.${parameter.name}`] ??
        parameterTexts[parameter.name] ??
        '',
      ...exampleOf(parameter.name, parameter.schema),
    });
  for (const { path, query, headers = [], when } of rows) {
    const [, plus, name] = /\{(\+?)(\w+)\}/.exec(path) ?? [];
    const description = plus
      ? 'May contain slashes. Encode them as `%2F` if a proxy normalizes paths'
      : (parameterTexts[`${areaOf(path)}.{${name}}`] ?? '');
    if (name !== undefined)
      found.set('path', {
        name,
        in: 'path',
        required: true,
        description,
        schema: { type: 'string' },
        ...exampleOf('path', { type: 'string' }),
      });
    for (const [option, { schema }] of Object.entries(query)) {
      // Parameters that other libraries add, and that the service ignores, are not documented.
      if (Object.keys(schema).length === 0) continue;
      const required =
        option === example.formatChoice ||
        (option === 'key64' && when === 'key64' && rows.length === 1);
      add({ name: option, in: 'query', required, schema });
    }
    for (const header of headers)
      add({ name: header, in: 'header', required: false, schema: { type: 'string' } });
  }
  if (example.formatChoice === 'accept') {
    const types = rows.flatMap(({ responses }) => Object.keys(responses[200] ?? {}));
    // OpenAPI tells generators to ignore this parameter. Those that keep it are the reason to declare it.
    add({ name: 'accept', in: 'header', required: true, schema: { type: 'string', enum: types } });
  }
  return [...found.values()];
}

/** Returns the example's parameter values. The path parameter is returned under the name `path`. */
function parametersIn(pattern: string, { path, headers = {} }: OperationDoc): [string, string][] {
  const [plain = '', query] = path.split('?');
  const [before = '', after = ''] = pattern.split(/\{.*\}/);
  const inPath = plain.slice(before.length, plain.length - after.length);
  return [['path', inPath], ...new URLSearchParams(query), ...Object.entries(headers)];
}

function bodyOf(
  { path, body, takesBytes }: Route,
  example: OperationDoc,
): NonNullable<Operation['requestBody']> | null {
  const exampleField = example.body === undefined ? {} : { example: example.body };
  if (takesBytes) {
    // A value can be any bytes, but some generators send a body as JSON unless its only type is text.
    const type = areaOf(path) === 'kv' ? 'text/plain' : 'application/octet-stream';
    return { required: true, content: { [type]: { schema: rawSchema(type), ...exampleField } } };
  }
  if (body === undefined) return null;
  const required = body.type !== 'optional';
  const media = { schema: schemaOf(body, 'input', areaOf(path)), ...exampleField };
  return { required, content: { 'application/json': media } };
}

/** Generators omit a request body that has no schema, and type such a response as `unknown`. */
const rawSchema = (type: string): Json =>
  type.startsWith('text/') ? { type: 'string' } : { type: 'string', format: 'binary' };

function responsesOf(
  rows: readonly [Route, ...Route[]],
  example: OperationDoc,
): Record<string, Json> {
  const area = areaOf(rows[0].path);
  const contents = new Map<string, Map<string, (v.GenericSchema | null)[]>>();
  for (const { responses: declared } of rows)
    for (const [status, content] of Object.entries<Content>(declared)) {
      const types = contents.getOrInsertComputed(
        status,
        () => new Map<string, (v.GenericSchema | null)[]>(),
      );
      for (const [type, schema] of Object.entries(content))
        types.set(type, [...(types.get(type) ?? []), schema]);
    }
  const responses = [...contents].map(([status, types]) => {
    const exampleBody = String(example.status) === status ? example.response : undefined;
    const kind = typeof exampleBody === 'string' ? null : 'application/json';
    const exampleType = [...types.keys()].find((type) => type === (kind ?? type));
    const content = [...types].map(([type, schemas]) => {
      const schema = unionOf(schemas, area);
      // The text of a stream is not a valid example of one of its messages.
      const field = schema && typeof exampleBody === 'string' ? 'x-example' : 'example';
      const hasExample = exampleBody !== undefined && type === exampleType;
      return [
        type,
        { schema: schema ?? rawSchema(type), ...(hasExample && { [field]: exampleBody }) },
      ];
    });
    const description = statusTexts[status] ?? 'Success';
    return [status, { description, ...contentFields(Object.fromEntries(content)) }];
  });
  const problem = { schema: { $ref: '#/components/schemas/Problem' } };
  return {
    ...Object.fromEntries(responses),
    default: { description: 'Error', content: { 'application/problem+json': problem } },
  };
}

/**
 * Generators cannot choose among the formats of a response. If one is binary or JSON lines, orval
 * parses no JSON at all. So if there is JSON, the other formats are listed in an extension field.
 */
function contentFields(content: Json): Json {
  const { 'application/json': json, ...others } = content;
  if (Object.keys(others).length === 0) return json ? { content } : {};
  return json ? { content: { 'application/json': json }, 'x-otherContent': others } : { content };
}

const statusTexts: Readonly<Record<string, string>> = {
  101: 'The WebSocket is open',
  201: 'Created',
  202: 'Accepted, and still in progress',
  204: 'No content',
  304: 'Not modified',
};

function unionOf(schemas: readonly (v.GenericSchema | null)[], area: string): Json | undefined {
  const known = [...new Set(schemas)].flatMap((schema) =>
    schema ? [schemaOf(schema, 'output', area)] : [],
  );
  return known.length > 1 ? { anyOf: known } : known[0];
}

const quoted = (text: string) => `'${text.replaceAll("'", `'\\''`)}'`;

/**
 * Returns the curl command. It expects the URL in `KV` and, where needed, the Authorization header
 * in `AUTH`.
 */
function curlOf({ method, who, takesBytes, streams }: Route, example: OperationDoc): string {
  const { path, headers = {}, body, response, status } = example;
  const isPosted = body !== undefined && method === 'POST';
  const file = 'all.snapshot';
  return [
    'curl',
    ...(streams && response !== undefined ? ['-N'] : []),
    ...(method === 'GET' || isPosted ? [] : ['-X', method]),
    /[?&]/.test(path) ? `"$KV${path}"` : `$KV${path}`,
    ...(who === 'operator' || who.startsWith('tenants:') ? ['-H "$AUTH"'] : []),
    ...Object.entries(headers).map(([name, value]) => `-H ${quoted(`${name}: ${value}`)}`),
    ...(body === undefined ? [] : [`-d ${dataOf(body)}`]),
    ...(takesBytes && body === undefined ? [`-T ${file}`] : []),
    ...(response === undefined && status === 200 ? [`-o ${file}`] : []),
  ].join(' ');
}

function dataOf(body: string | object): string {
  const text = typeof body === 'string' ? body : JSON.stringify(body);
  return /^[\w-]+$/.test(text) ? text : quoted(text);
}
