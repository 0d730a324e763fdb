/** A call as its reader has filled it in: as a request, for a shell and for JavaScript. */
import { defaultTenant } from '../core/route.ts';
import { baseOf, root, token } from '../core/service.ts';
import { pretty } from '../pages/keys/json.ts';
import type { Call } from './document.ts';
import { jsonSource } from './json-source.ts';

export interface Draft {
  /** By `nameIn`; empty: not sent. */
  readonly values: Readonly<Record<string, string>>;
  readonly body: string | File | null;
}

export interface Request {
  readonly method: string;
  readonly url: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | File | null;
  /** The body is JSON that the service parses, not a value that it stores byte for byte. */
  readonly isJson: boolean;
  /** It needs a token, or has one. */
  readonly isSigned: boolean;
  /** The answer is a file. */
  readonly isSaved: boolean;
}

/** The place of a parameter in a draft. */
export const nameIn = (place: string, name: string): string => `${place} ${name}`;

/** The media types that the service can answer with; the first comes by itself. */
export const formsOf = ({ responses }: Call): string[] => [
  ...new Set(
    Object.entries(responses)
      .filter(([status]) => status.startsWith('2'))
      .flatMap(([, { content = {} }]) => Object.keys(content)),
  ),
];

export function draftOf(call: Call): Draft {
  const values = call.parameters.map(({ in: place, name, example }) => [
    nameIn(place, name),
    example === undefined ? '' : String(example),
  ]);
  const [media] = Object.values(call.requestBody?.content ?? {});
  const { example } = media ?? {};
  // A stream has to be asked for by its type.
  const accept = formsOf(call).find((type) => type === 'text/event-stream') ?? '';
  return {
    values: { ...Object.fromEntries(values), [nameIn('header', 'accept')]: accept },
    body:
      example === undefined || typeof example === 'string'
        ? (example ?? null)
        : pretty(JSON.stringify(example)),
  };
}

/** Slashes and colons may stand as they are, and a quote would end the text around the URL. */
const encoded = (text: string): string =>
  encodeURIComponent(text).replaceAll('%2F', '/').replaceAll('%3A', ':').replaceAll("'", '%27');

/** A path without a tenant means `default`, or the one that the token opens. */
const serviceOf = (tenant: string): string => (tenant === defaultTenant ? root : baseOf(tenant));

export function requestOf(call: Call, { values, body }: Draft, tenant: string): Request {
  const given = Object.entries(values).flatMap(([name, value]) => {
    const [place, ...rest] = name.split(' ');
    return value === '' ? [] : [{ place, name: rest.join(' '), value }];
  });
  const path = call.path.replace(/\{(\w+)\}/g, (_, name) =>
    // A proxy may merge slashes that follow each other, which would name another key.
    encoded(values[nameIn('path', name)] ?? '').replace(/(?<=^|\/)\//g, '%2F'),
  );
  const query = given
    .filter(({ place }) => place === 'query')
    .map(({ name, value }) => `${name}=${encoded(value)}`);
  const headers = given.filter(({ place }) => place === 'header');
  return {
    method: call.method,
    url: `${path.startsWith('/v1/') ? serviceOf(tenant) : root}${path}${query.length > 0 ? `?${query.join('&')}` : ''}`,
    headers: Object.fromEntries(headers.map(({ name, value }) => [name, value])),
    body,
    isJson: 'application/json' in (call.requestBody?.content ?? {}),
    isSigned: token.value !== '' || path.startsWith('/admin/'),
    isSaved: formsOf(call).join() === 'application/octet-stream',
  };
}

const quoted = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`;

/** The text of the token stays out of it. */
export function curlOf({ method, url, headers, body, isSigned, isSaved }: Request): string {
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
    ...(isSigned ? ['-H "authorization: Bearer $TOKEN"'] : []),
    ...Object.entries(headers).map(([name, value]) => `-H ${quoted(`${name}: ${value}`)}`),
    ...(isFile
      ? [`-T ${quoted(body.name)}`]
      : body
        ? [`${body.startsWith('@') ? '--data-raw' : '-d'} ${quoted(body)}`]
        : []),
    ...(isSaved ? ['-o response'] : []),
  ];
  return lines.join(' \\\n  ');
}

/** `source`: a call of `db`. */
export const clientOf = (tenant: string, source: string): string =>
  `import { connect } from 'quorate-client';
const db = connect('${serviceOf(tenant)}'${token.value && ', { token }'});

${source}`;

export function fetchOf({ method, url, headers, body, isJson, isSigned }: Request): string {
  const sent = Object.entries(headers).map(
    ([name, value]) => `${/^\w+$/.test(name) ? name : `'${name}'`}: ${JSON.stringify(value)}`,
  );
  if (isSigned) sent.unshift(`authorization: \`Bearer \${token}\``);

  const options = [
    ...(method === 'GET' ? [] : [`method: '${method}'`]),
    ...(sent.length > 0 ? [`headers: { ${sent.join(', ')} }`] : []),
    ...(body instanceof File ? ['body: file'] : []),
    ...(typeof body === 'string' && body !== ''
      ? [`body: ${isJson ? jsonSource(body) : JSON.stringify(body)}`]
      : []),
  ];
  const more = options.length > 0 ? `, {\n${options.map((one) => `  ${one},\n`).join('')}}` : '';
  return `const response = await fetch('${url}'${more});`;
}
