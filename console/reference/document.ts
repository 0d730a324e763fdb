/** The parts of `/openapi.json` that the reference displays. */
import { call, hostTenant, root } from '../core/service.ts';
import { type Schema, shapesOf } from './schema.ts';

export interface Parameter {
  readonly name: string;
  readonly in: 'path' | 'query' | 'header';
  readonly required: boolean;
  readonly description: string;
  readonly schema: Schema;
  readonly example?: unknown;
}

interface Media {
  readonly schema?: Schema;
  readonly example?: unknown;
  /** The text of a stream, whose schema describes one message. */
  readonly 'x-example'?: string;
}

export interface BodySpec {
  readonly description: string;
  /** By media type. */
  readonly content?: Readonly<Record<string, Media>>;
  /** The formats besides JSON, which are hidden from code generators. */
  readonly 'x-otherContent'?: Readonly<Record<string, Media>>;
}

interface Operation {
  readonly operationId: string;
  readonly tags: readonly string[];
  readonly summary: string;
  readonly description?: string;
  readonly parameters: readonly Parameter[];
  readonly requestBody?: BodySpec;
  readonly responses: Readonly<Record<string, BodySpec>>;
  readonly 'x-codeSamples': readonly { readonly lang: string; readonly source: string }[];
  /**
   * The error codes specific to this operation, in addition to those that any request can return.
   */
  readonly 'x-problems': readonly string[];
  readonly 'x-destructive': boolean;
}

export interface Problem {
  readonly status: number;
  readonly title: string;
  readonly retryable: boolean;
}

interface OpenApi {
  readonly info: { readonly title: string; readonly description: string };
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly 'x-tagGroups': readonly { readonly name: string; readonly tags: readonly string[] }[];
  readonly 'x-problems': {
    readonly codes: Readonly<Record<string, Problem>>;
    readonly everywhere: readonly string[];
  };
}

export interface Call extends Operation {
  readonly method: string;
  readonly path: string;
  /** The lowercase search text, with the most important first. */
  readonly words: readonly string[];
}

export interface Group {
  readonly name: string;
  readonly calls: readonly Call[];
}

export interface Description {
  readonly about: string;
  readonly groups: readonly Group[];
  readonly problems: OpenApi['x-problems'];
}

export async function readDescription(signal: AbortSignal): Promise<Description> {
  const document = await call<OpenApi>(`${root}/openapi.json`, { signal });
  const calls = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({
      ...operation,
      responses: withAllFormats(operation.responses),
      path,
      method: method.toUpperCase(),
      words: wordsOf(path, operation),
    })),
  );
  return {
    about: document.info.description,
    groups: document['x-tagGroups']
      // A tenant's own host does not serve the admin API.
      .filter(({ tags }) => hostTenant === null || !tags.includes('admin'))
      .map(({ name, tags }) => ({
        name,
        calls: calls.filter((entry) => entry.tags.some((tag) => tags.includes(tag))),
      })),
    problems: document['x-problems'],
  };
}

function withAllFormats(responses: Operation['responses']): Operation['responses'] {
  return Object.fromEntries(
    Object.entries(responses).map(([status, response]) => [
      status,
      { ...response, content: { ...response.content, ...response['x-otherContent'] } },
    ]),
  );
}

function wordsOf(path: string, operation: Operation): string[] {
  const { summary, description = '', parameters, requestBody, responses } = operation;
  const schemas = [requestBody, ...Object.values(responses)].flatMap((entry) =>
    Object.values(entry?.content ?? {}).flatMap(({ schema }) => schema ?? []),
  );
  const details = [
    description,
    ...parameters.flatMap(({ name, description }) => [name, description]),
    ...schemas.flatMap(fieldWords),
    ...operation['x-problems'],
  ];
  return [summary, path, details.join(' ')].map((text) => text.toLowerCase());
}

const fieldWords = (schema: Schema): string[] =>
  shapesOf(schema).flatMap(({ properties = {} }) =>
    Object.entries(properties).flatMap(([name, field]) => [
      name,
      field.description ?? '',
      ...fieldWords(field),
    ]),
  );

/** Returns the groups with the operations that contain every term, best match first. */
export function searchCalls(groups: readonly Group[], terms: readonly string[]): readonly Group[] {
  const rankOf = ({ words }: Call) =>
    Math.max(
      ...terms.map((word) => {
        const at = words.findIndex((entry) => entry.includes(word));
        return at < 0 ? Number.POSITIVE_INFINITY : at;
      }),
    );
  const ranked = groups
    .flatMap(({ name, calls }) => calls.map((call) => ({ name, call, rank: rankOf(call) })))
    .filter(({ rank }) => Number.isFinite(rank))
    .sort((a, b) => a.rank - b.rank);
  return [...Map.groupBy(ranked, ({ name }) => name)].map(([name, members]) => ({
    name,
    calls: members.map(({ call }) => call),
  }));
}
