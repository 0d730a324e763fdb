/**
 * The API's description in OpenAPI 3.1, made from the tables of routes, so it cannot differ from
 * what is served. Rows of one method and path become one operation, as OpenAPI has it.
 */
import type { GenericSchema } from 'valibot';
import { problems } from '../rest/problems.ts';
import type { Content, Route } from '../rest/route.ts';
import { curlOf } from './curl.ts';
import { schemaOf } from './fields.ts';
import { type Described, describedBy } from './operations.ts';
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
  /** The request for a shell and for the client library, where pages that are made from such documents look for it. */
  readonly 'x-codeSamples': readonly { readonly lang: string; readonly source: string }[];
  /** Codes of its own problems; those of the document's `x-problems.everywhere` come on top. */
  readonly 'x-problems': readonly string[];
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
    // The usual route comes first.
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
    // Beside this document, wherever the service is mounted and whichever tenant's path was asked.
    servers: [{ url: '.' }],
    security: [{}, { token: [] }],
    paths,
    'x-tagGroups': groups,
    'x-problems': { everywhere, codes: problems },
    components: {
      securitySchemes: { token: { type: 'http', scheme: 'bearer' } },
      schemas: { Problem: problemSchema },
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
  },
} as const;

function operationOf(rows: readonly [Route, ...Route[]]): Operation {
  const [{ method, path, who }] = rows;
  const words = `${method.toLowerCase()} ${path}`.split(/[^a-z0-9]+/i).filter(Boolean);
  const described = describedBy(rows[0]);
  const body = rows.map((row) => bodyOf(row, described)).find((one) => one !== null);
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
  };
}

/** What a path is about, `kv` or `tenants`: its second part. */
const areaOf = (path: string): string => path.split('/')[2] ?? '';

const capital = (word: string) => word.charAt(0).toUpperCase() + word.slice(1);

function parametersOf(rows: readonly [Route, ...Route[]], example: Described): Parameter[] {
  const found = new Map<string, Parameter>();
  const values = new Map(parametersIn(rows[0].path, example));
  const shown = (name: string, { type }: Json) => {
    const value = values.get(name);
    if (value === undefined) return {};
    return { example: type === 'string' ? value : JSON.parse(value) };
  };
  const add = (one: Omit<Parameter, 'description'>) =>
    found.set(`${one.in} ${one.name}`, {
      ...{ ...one, description: parameterTexts[one.name] ?? '' },
      ...shown(one.name, one.schema),
    });
  for (const { path, query, headers = [], when } of rows) {
    const [, plus, name] = /\{(\+?)(\w+)\}/.exec(path) ?? [];
    const description = plus
      ? 'May contain slashes. Encode them as `%2F` if a proxy normalizes paths'
      : '';
    if (name !== undefined)
      found.set('path', {
        ...{ name, in: 'path', required: true, description },
        schema: { type: 'string' },
        ...shown('path', { type: 'string' }),
      });
    for (const [option, { schema }] of Object.entries(query)) {
      // What other libraries add to a URL, and what is ignored, is nobody's to use.
      if (Object.keys(schema).length === 0) continue;
      const required = option === 'key64' && when === 'key64' && rows.length === 1;
      add({ name: option, in: 'query', required, schema });
    }
    for (const header of headers)
      add({ name: header, in: 'header', required: false, schema: { type: 'string' } });
  }
  return [...found.values()];
}

/** `path`: what stands for the path's parameter. */
function parametersIn(pattern: string, { path, headers = {} }: Described): [string, string][] {
  const [plain = '', query] = path.split('?');
  const [before = '', after = ''] = pattern.split(/\{.*\}/);
  const inPath = plain.slice(before.length, plain.length - after.length);
  return [['path', inPath], ...new URLSearchParams(query), ...Object.entries(headers)];
}

function bodyOf(
  { path, body, takesBytes }: Route,
  example: Described,
): NonNullable<Operation['requestBody']> | null {
  const shown = example.body === undefined ? {} : { example: example.body };
  if (takesBytes) return { required: true, content: { 'application/octet-stream': shown } };
  if (body === undefined) return null;
  const required = body.type !== 'optional';
  const media = { schema: schemaOf(body, 'input', areaOf(path)), ...shown };
  return { required, content: { 'application/json': media } };
}

function responsesOf(rows: readonly [Route, ...Route[]], example: Described): Record<string, Json> {
  const area = areaOf(rows[0].path);
  const contents = new Map<string, Map<string, (GenericSchema | null)[]>>();
  for (const { answer } of rows)
    for (const [status, content] of Object.entries<Content>(answer)) {
      const types = contents.get(status) ?? new Map<string, (GenericSchema | null)[]>();
      contents.set(status, types);
      for (const [type, schema] of Object.entries(content))
        types.set(type, [...(types.get(type) ?? []), schema]);
    }
  const answers = [...contents].map(([status, types]) => {
    const answer = String(example.status) === status ? example.answer : undefined;
    const kind = typeof answer === 'string' ? null : 'application/json';
    const shownAs = [...types.keys()].find((type) => type === (kind ?? type));
    const content = [...types].map(([type, schemas]) => [
      type,
      {
        ...mediaOf(schemas, area),
        ...(answer !== undefined && type === shownAs && { example: answer }),
      },
    ]);
    const more = content.length === 0 ? {} : { content: Object.fromEntries(content) };
    return [status, { description: statusTexts[status] ?? 'Success', ...more }];
  });
  const problem = { schema: { $ref: '#/components/schemas/Problem' } };
  return {
    ...Object.fromEntries(answers),
    default: { description: 'Error', content: { 'application/problem+json': problem } },
  };
}

const statusTexts: Readonly<Record<string, string>> = {
  101: 'The WebSocket is open',
  201: 'Created',
  202: 'Accepted, and still in progress',
  204: 'No content',
  304: 'Not modified',
};

function mediaOf(schemas: readonly (GenericSchema | null)[], area: string): Json {
  const known = [...new Set(schemas)].flatMap((one) =>
    one ? [schemaOf(one, 'output', area)] : [],
  );
  if (known.length === 0) return {};
  return { schema: known.length === 1 ? known[0] : { anyOf: known } };
}
