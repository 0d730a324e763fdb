/**
 * Sends one unusual request, byte for byte, on its own connection, and describes how the response
 * differs from the expected one.
 */
import { connect } from 'node:net';
import type { ExpectedHttpResponse, HttpEdgeCase } from './table.ts';

const responseTimeoutMs = 10_000;

interface RawResponse {
  readonly status: number;
  readonly headers: ReadonlyMap<string, string>;
  readonly body: string;
}

export async function differenceOf(
  url: string,
  edge: HttpEdgeCase,
  expected: ExpectedHttpResponse,
): Promise<string | null> {
  const response = await send(url, edge);
  const { status, headers, body } = response;
  const summary = `${status} ${headers.get('content-type') ?? ''} ${JSON.stringify(body.slice(0, 200))}`;
  return mismatchOf(expected, response, edge) === null
    ? null
    : `${mismatchOf(expected, response, edge)}: ${summary}`;
}

function mismatchOf(
  expected: ExpectedHttpResponse,
  { status, headers, body }: RawResponse,
  { method }: HttpEdgeCase,
): string | null {
  const json = tryParseJson(body);
  const facts: readonly (readonly [string, unknown, unknown])[] = [
    ['status', expected.status, status],
    ['content-type', expected.type, headers.get('content-type')],
    ['allow', expected.allow, headers.get('allow')],
    ['location', expected.location, headers.get('location')],
    ['content-encoding', expected.encoding, headers.get('content-encoding')],
    ['body', expected.text, body],
    ['code', expected.code, json?.code],
    ['range', expected.isRange, expected.isRange && json?.header !== undefined],
    ['message', expected.code && true, expected.code && typeof json?.message === 'string'],
  ];
  for (const [what, wanted, found] of facts)
    if (wanted !== undefined && wanted !== found) return `${what} is not ${wanted}`;
  if (headers.has('content-encoding') && expected.encoding === undefined) return 'it is packed';
  // A request that the HTTP server itself rejects never reaches the gateway, so it has no CORS
  // headers.
  const isFromGateway = headers.get('content-type') === 'application/json' || method === 'OPTIONS';
  return isFromGateway ? corsMismatch(headers) : null;
}

function corsMismatch(headers: ReadonlyMap<string, string>): string | null {
  const wanted = {
    'access-control-allow-origin': '*',
    'access-control-allow-methods': 'POST, GET, OPTIONS, PUT, DELETE',
    'access-control-allow-headers': 'accept, content-type, authorization',
  };
  for (const [name, value] of Object.entries(wanted))
    if (headers.get(name) !== value) return `${name} is ${headers.get(name)}`;
  return null;
}

function send(url: string, edge: HttpEdgeCase): Promise<RawResponse> {
  const { hostname, port } = new URL(url);
  return new Promise((resolve, reject) => {
    const socket = connect(Number(port), hostname, () =>
      socket.write(encodeRequest(edge), 'latin1'),
    );
    let text = '';
    const end = (error?: Error) => {
      clearTimeout(timer);
      socket.destroy();
      const response = parseResponse(text, edge.method, true);
      if (response) resolve(response);
      else
        reject(error ?? new Error(`${edge.method} ${edge.path.slice(0, 80)}: no answer: ${text}`));
    };
    const timer = setTimeout(end, responseTimeoutMs);
    socket.on('data', (data) => {
      text += data.toString('latin1');
      if (parseResponse(text, edge.method, false)) end();
    });
    socket.on('error', end);
    socket.on('end', () => end());
  });
}

function encodeRequest({ method, path, headers = {}, body, version }: HttpEdgeCase): string {
  const isFramed = Object.keys(headers).some((name) => /^(content-length|transfer-)/i.test(name));
  const length = body === undefined || isFramed ? {} : { 'Content-Length': String(body.length) };
  const lines = Object.entries({ Host: 'x', ...headers, ...length });
  const head = lines.map(([name, value]) => `${name}: ${value}\r\n`).join('');
  return `${method} ${path} HTTP/${version ?? '1.1'}\r\n${head}\r\n${body ?? ''}`;
}

/** Returns null while the response is incomplete. `ended` means that no more data will arrive. */
function parseResponse(text: string, method: string, ended: boolean): RawResponse | null {
  const rest = text.replace(/^HTTP\/1\.1 100 Continue\r\n\r\n/, '');
  const at = rest.indexOf('\r\n\r\n');
  if (at < 0) return null;
  const [first = '', ...lines] = rest.slice(0, at).split('\r\n');
  const headers = new Map(
    lines.map((line) => {
      const colon = line.indexOf(':');
      return [line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim()] as const;
    }),
  );
  const status = Number(first.split(' ')[1]);
  const raw = rest.slice(at + 4);
  const head = { status, headers };
  if (method === 'HEAD') return { ...head, body: '' };
  if (headers.get('transfer-encoding') === 'chunked') {
    const isComplete = /(^|\r\n)0\r\n(.*\r\n)*\r\n$/.test(raw);
    return isComplete || ended ? { ...head, body: unchunked(raw) } : null;
  }
  const length = headers.get('content-length');
  const isComplete = length !== undefined && raw.length >= Number(length);
  return isComplete || ended ? { ...head, body: raw } : null;
}

function unchunked(raw: string): string {
  let body = '';
  for (let rest = raw; ;) {
    const end = rest.indexOf('\r\n');
    const size = Number.parseInt(rest.slice(0, end), 16);
    if (end < 0 || !(size > 0)) return body;
    body += rest.slice(end + 2, end + 2 + size);
    rest = rest.slice(end + 2 + size + 2);
  }
}

function tryParseJson(body: string): Record<string, unknown> | null {
  try {
    return JSON.parse(body) as Record<string, unknown>;
  } catch {
    return null;
  }
}
