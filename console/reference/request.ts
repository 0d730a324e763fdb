/** Turns the reader's input for an operation into a request, a curl command and JavaScript code. */
import { defaultTenant } from '../core/route.ts';
import { baseOf, root, token } from '../core/service.ts';
import { pretty } from '../pages/keys/text/json.ts';
import type { Call } from './document.ts';
import { jsonSource } from './json-source.ts';

export interface Draft {
  /** The parameter values, keyed by `parameterKey`. Empty values are not sent. */
  readonly values: Readonly<Record<string, string>>;
  readonly body: string | File | null;
}

export interface Request {
  /** Why the request would not reach the path that the reader means, or null if it can be sent. */
  readonly fault: string | null;
  readonly method: string;
  readonly url: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | File | null;
  /** The body is JSON that the service parses, not a value that it stores byte for byte. */
  readonly isJson: boolean;
  /** Whether the request needs a token, or the user has one. */
  readonly needsToken: boolean;
  /** Whether the response is a file. */
  readonly isDownload: boolean;
}

/** Returns a parameter's key in `Draft.values`. */
export const parameterKey = (location: string, name: string): string => `${location} ${name}`;

/** Returns the media types of a successful response. */
export const responseMediaTypes = ({ responses }: Call): string[] => [
  ...new Set(
    Object.entries(responses)
      .filter(([status]) => status.startsWith('2'))
      .flatMap(([, { content = {} }]) => Object.keys(content)),
  ),
];

export function draftOf(call: Call): Draft {
  const values = call.parameters.map(({ in: location, name, example }) => [
    parameterKey(location, name),
    example === undefined ? '' : String(example),
  ]);
  const [media] = Object.values(call.requestBody?.content ?? {});
  const { example } = media ?? {};
  // A stream must be requested by its media type.
  const accept = responseMediaTypes(call).find((type) => type === 'text/event-stream') ?? '';
  return {
    values: { ...Object.fromEntries(values), [parameterKey('header', 'accept')]: accept },
    body:
      example === undefined || typeof example === 'string'
        ? (example ?? null)
        : pretty(JSON.stringify(example)),
  };
}

/** Slashes and colons need no escaping, but a single quote would end the quoted URL. */
const encoded = (text: string): string =>
  encodeURIComponent(text).replaceAll('%2F', '/').replaceAll('%3A', ':').replaceAll("'", '%27');

/** Browsers resolve `.` and `..`, and a proxy may merge consecutive slashes. Either would change the key. */
const pathSegmentsOf = (text: string): string =>
  /(^|\/)\.\.?(\/|$)/.test(text)
    ? encoded(text).replaceAll('/', '%2F')
    : encoded(text).replace(/(?<=^|\/)\//g, '%2F');

/** A path without a tenant refers to `default`, or to the token's tenant. */
export const serviceOf = (tenant: string): string =>
  tenant === defaultTenant ? root : baseOf(tenant);

export function requestOf(call: Call, { values, body }: Draft, tenant: string): Request {
  const given = Object.entries(values).flatMap(([name, value]) => {
    const [location, ...rest] = name.split(' ');
    return value === '' ? [] : [{ place: location, name: rest.join(' '), value }];
  });
  const inPath = (name: string) => values[parameterKey('path', name)] ?? '';
  const path = call.path.replace(/\{(\w+)\}/g, (_, name) => pathSegmentsOf(inPath(name)));
  const unsendable = call.parameters.find(
    ({ in: location, name }) => location === 'path' && /^\.{0,2}$/.test(inPath(name)),
  );
  const query = given
    .filter(({ place: location }) => location === 'query')
    .map(({ name, value }) => `${name}=${encoded(value)}`);
  const headers = given.filter(({ place: location }) => location === 'header');
  return {
    fault: unsendable
      ? `The parameter ${unsendable.name} is part of the path, so it cannot be empty, “.” or “..”.`
      : null,
    method: call.method,
    url: `${path.startsWith('/v1/') ? serviceOf(tenant) : root}${path}${query.length > 0 ? `?${query.join('&')}` : ''}`,
    headers: Object.fromEntries(headers.map(({ name, value }) => [name, value])),
    body,
    isJson: 'application/json' in (call.requestBody?.content ?? {}),
    needsToken: token.value !== '' || path.startsWith('/admin/'),
    isDownload: responseMediaTypes(call).join() === 'application/octet-stream',
  };
}

const quoted = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`;

/** The command refers to the token by a variable, never by value. */
export function curlSnippet({
  method,
  url,
  headers,
  body,
  needsToken,
  isDownload,
}: Request): string {
  const isFile = body instanceof File;
  const isPosted = method === 'POST' && Boolean(body) && !isFile;
  const first = [
    'curl',
    ...(headers.accept === 'text/event-stream' ? ['-N'] : []),
    ...(method === 'GET' || isPosted ? [] : ['-X', method]),
    /[?&]/.test(url) ? quoted(url) : url,
  ];
  const lines = [
    first.join(' '),
    ...(needsToken ? ['-H "authorization: Bearer $TOKEN"'] : []),
    ...Object.entries(headers).map(([name, value]) => `-H ${quoted(`${name}: ${value}`)}`),
    ...(isFile
      ? [`-T ${quoted(body.name)}`]
      : body
        ? [`${body.startsWith('@') ? '--data-raw' : '-d'} ${quoted(body)}`]
        : []),
    ...(isDownload ? ['-o response'] : []),
  ];
  return lines.join(' \\\n  ');
}

/** Wraps `source`, which calls `db`, in the code that connects to the tenant. */
export const clientSnippet = (tenant: string, source: string): string =>
  `import { connect } from 'quorate-client';
const db = connect('${serviceOf(tenant)}'${token.value && ', { token }'});

${source}`;

export function fetchSnippet({ method, url, headers, body, isJson, needsToken }: Request): string {
  const sent = Object.entries(headers).map(
    ([name, value]) => `${/^\w+$/.test(name) ? name : `'${name}'`}: ${JSON.stringify(value)}`,
  );
  if (needsToken) sent.unshift(`authorization: \`Bearer \${token}\``);

  const options = [
    ...(method === 'GET' ? [] : [`method: '${method}'`]),
    ...(sent.length > 0 ? [`headers: { ${sent.join(', ')} }`] : []),
    ...(body instanceof File ? ['body: file'] : []),
    ...(typeof body === 'string' && body !== ''
      ? [`body: ${isJson ? jsonSource(body) : JSON.stringify(body)}`]
      : []),
  ];
  const more =
    options.length > 0 ? `, {\n${options.map((option) => `  ${option},\n`).join('')}}` : '';
  return `const response = await fetch('${url}'${more});`;
}
