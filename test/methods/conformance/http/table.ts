/**
 * HTTP edge cases of etcd's gateway: unknown paths and unusual requests. The responses were
 * recorded from 3.4.23, against which test/methods/etcd/http.test.ts checks them if it is installed, and
 * from 3.5.30 where the two differ. Quorate follows 3.5.30 unless `better` gives a reason not to.
 */

/** The expected parts of a response. Omitted parts are not compared. */
export interface ExpectedHttpResponse {
  readonly status: number;
  readonly type?: string;
  readonly allow?: string;
  readonly location?: string;
  readonly encoding?: string;
  /** The whole body. */
  readonly text?: string;
  /** The gRPC code of a JSON error. */
  readonly code?: number;
  /** The body is a Range response. */
  readonly isRange?: true;
}

export interface HttpEdgeCase {
  readonly description: string;
  readonly method: string;
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly version?: '1.0';
  readonly expected: ExpectedHttpResponse;
  /** The response of etcd 3.4, if it differs. */
  readonly expectedFrom34?: ExpectedHttpResponse;
  /** The reason why Quorate's response differs from that of every etcd version. */
  readonly better?: string;
}

const json = 'application/json';
const plain = 'text/plain; charset=utf-8';
const range = '/v3/kv/range';
const body = '{"key":"Zm9v"}';
const isRange: ExpectedHttpResponse = { status: 200, type: json, isRange: true };
const noCall: ExpectedHttpResponse = { status: 404, type: json, code: 5 };
const noCall34: ExpectedHttpResponse = { status: 404, type: plain, text: 'Not Found\n' };
const noPage: ExpectedHttpResponse = { status: 404, type: plain, text: '404 page not found\n' };
const noMethod: ExpectedHttpResponse = { status: 501, type: json, code: 12 };
const noMethod34: ExpectedHttpResponse = { status: 405, type: plain, text: 'Method Not Allowed\n' };
const getOnly: ExpectedHttpResponse = {
  status: 405,
  type: plain,
  allow: 'GET',
  text: 'Method Not Allowed\n',
};
const empty: ExpectedHttpResponse = { status: 200, text: '' };

const rangeCase = (description: string, more: Partial<HttpEdgeCase>): HttpEdgeCase => {
  return { description, method: 'POST', path: range, body, expected: isRange, ...more };
};

/** etcd ignores all of these variations. */
const ignored: readonly HttpEdgeCase[] = [
  rangeCase('a body that is a form', {
    headers: { 'Content-Type': 'application/x-www-form-urlencoded' },
  }),
  rangeCase('a body that is gRPC', { headers: { 'Content-Type': 'application/grpc' } }),
  rangeCase('a body in another charset', {
    headers: { 'Content-Type': 'text/xml; charset=utf-16' },
  }),
  rangeCase('an answer in XML', { headers: { Accept: 'text/xml' } }),
  rangeCase('an answer in protobuf', { headers: { Accept: 'application/x-protobuf' } }),
  rangeCase('a packed answer', { headers: { 'Accept-Encoding': 'gzip' } }),
  rangeCase('a body that says it is packed', { headers: { 'Content-Encoding': 'gzip' } }),
  rangeCase('a page of another origin', {
    headers: { Origin: 'https://a.example' },
    expected: { status: 403, type: json, code: 7 },
    expectedFrom34: isRange,
    better: 'any page that the operator opens could read and delete the keys',
  }),
  rangeCase('metadata', { headers: { 'Grpc-Metadata-X': '1', 'X-Forwarded-For': '192.0.2.1' } }),
  rangeCase('another method in a header', { headers: { 'X-HTTP-Method-Override': 'GET' } }),
  rangeCase('no timeout', { headers: { 'Grpc-Timeout': '' } }),
  rangeCase('h2c', { headers: { Connection: 'Upgrade, HTTP2-Settings', Upgrade: 'h2c' } }),
  rangeCase('a query', { path: `${range}?key=YQ==&x=1` }),
  rangeCase('a query that is none', { path: `${range}?a;b=%zz` }),
  rangeCase('a second body', { body: `${body}{"key":"YQ=="}` }),
  rangeCase('the whole URL', { path: `http://x${range}` }),
  rangeCase('a path of 3.3', { path: '/v3beta/kv/range' }),
];

const framing: readonly HttpEdgeCase[] = [
  rangeCase('chunks', {
    headers: { 'Transfer-Encoding': 'chunked' },
    body: `e\r\n${body}\r\n0\r\n\r\n`,
  }),
  rangeCase('chunks and a length', {
    headers: { 'Transfer-Encoding': 'chunked', 'Content-Length': '3' },
    body: `e\r\n${body}\r\n0\r\n\r\n`,
  }),
  rangeCase('chunks that are none', {
    headers: { 'Transfer-Encoding': 'chunked' },
    body: `zz\r\n${body}\r\n0\r\n\r\n`,
    expected: { status: 400, type: json, code: 3 },
  }),
  rangeCase('a length that is none', {
    headers: { 'Content-Length': 'abc' },
    expected: { status: 400 },
  }),
  rangeCase('a length below 0', { headers: { 'Content-Length': '-1' }, expected: { status: 400 } }),
  rangeCase('no body', { body: '', expected: { status: 400, type: json, code: 3 } }),
  rangeCase('bytes that are packed', {
    headers: { 'Content-Encoding': 'gzip' },
    body: '\x1f\x8b\x08\x00',
    expected: { status: 400, type: json, code: 3 },
  }),
  rangeCase('100-continue', { headers: { Expect: '100-continue' }, expected: isRange }),
  rangeCase('HTTP/1.0', { version: '1.0' }),
  rangeCase('HTTP/1.0 that goes on', { version: '1.0', headers: { Connection: 'keep-alive' } }),
  rangeCase('the end of the connection', { headers: { Connection: 'close' } }),
  rangeCase('a header of 40,000 bytes', { headers: { 'X-Big': 'a'.repeat(40_000) } }),
  rangeCase('a header of 1.2 MB', {
    headers: { 'X-Big': 'a'.repeat(1_200_000) },
    expected: { status: 431 },
  }),
  rangeCase('a timeout that is none', {
    headers: { 'Grpc-Timeout': 'xyz' },
    expected: {
      status: 400,
      type: json,
      text: '{"error":"invalid grpc-timeout: xyz","code":3,"message":"invalid grpc-timeout: xyz"}',
    },
    expectedFrom34: { status: 400, type: json, code: 3 },
  }),
];

const methods: readonly HttpEdgeCase[] = [
  ...['GET', 'PUT', 'DELETE', 'PATCH', 'TRACE'].flatMap((method): HttpEdgeCase[] =>
    [range, '/v3/watch', '/v3/lease/keepalive'].map((path) => {
      return {
        description: 'a method that is none',
        method,
        path,
        expected: noMethod,
        expectedFrom34: noMethod34,
      };
    }),
  ),
  ...[range, '/v3/watch'].map((path): HttpEdgeCase => {
    const expected = { status: 501, type: json, text: '' };
    const expectedFrom34 = { status: 405, type: plain, text: '' };
    return { description: 'the head of a call', method: 'HEAD', path, expected, expectedFrom34 };
  }),
  ...[range, '/v3/nothing', '/health', '/metrics', '/version', '/nothing', '/'].map(
    (path): HttpEdgeCase => {
      return { description: 'a preflight', method: 'OPTIONS', path, expected: empty };
    },
  ),
  {
    description: 'a preflight for headers that are not in the list',
    method: 'OPTIONS',
    path: range,
    headers: { Origin: 'https://a.example', 'Access-Control-Request-Headers': 'x-other' },
    expected: empty,
  },
];

const paths: readonly HttpEdgeCase[] = [
  ...['/v3/', '/v3/nothing', `${range}/`, `${range}:get`, '/v3/KV/range', '/v3/kv'].flatMap(
    (path) =>
      ['GET', 'POST'].map((method): HttpEdgeCase => {
        return {
          description: 'no such call',
          method,
          path,
          body,
          expected: noCall,
          expectedFrom34: noCall34,
        };
      }),
  ),
  ...['/', '/nothing', '/v2/keys', '/V3/kv/range', '/v3alpha/kv/range', '/favicon.ico'].flatMap(
    (path) =>
      ['GET', 'POST'].map((method): HttpEdgeCase => {
        return { description: 'no such page', method, path, body, expected: noPage };
      }),
  ),
  ...['/health/', '/version/', '/metrics/', '/members', '/debug/pprof/', '/health/x'].map(
    (path): HttpEdgeCase => {
      return { description: 'no such page', method: 'GET', path, expected: noPage };
    },
  ),
  {
    description: 'no such page of one that is asked for with v3',
    method: 'GET',
    path: '/v3',
    expected: noCall,
    expectedFrom34: { status: 301, location: '/v3/' },
    better: 'what it leads to is not there either',
  },
  ...['/v3//kv/range', '//v3/kv/range', '/v3/./kv/range', '/v3/kv/../kv/range'].map(
    (path): HttpEdgeCase => {
      return {
        description: 'a path with empty segments or dots',
        method: 'POST',
        path: `${path}?x=1`,
        body,
        expected: { status: 308, location: `${range}?x=1` },
        expectedFrom34: { status: 301, location: `${range}?x=1` },
        better: 'a client that follows sends its POST again; after 301 it sends a GET',
      };
    },
  ),
  ...['/v3/%6bv/range', '/v3/kv%2Frange', '/%763/kv/range'].map(
    (path): HttpEdgeCase => rangeCase('a path with encoded letters', { path }),
  ),
  {
    description: 'a path with an encoding that is none',
    method: 'POST',
    path: `${range}%zz`,
    body,
    expected: { status: 400 },
  },
  {
    description: 'a path of 3,000 letters',
    method: 'POST',
    path: `/v3/${'a'.repeat(3_000)}`,
    body,
    expected: noCall,
    expectedFrom34: noCall34,
  },
];

const versions = '{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}';

const pages: readonly HttpEdgeCase[] = [
  {
    description: 'health',
    method: 'GET',
    path: '/health?serializable=banana',
    expected: { status: 200, type: plain, text: '{"health":"true","reason":""}' },
    expectedFrom34: { status: 200, type: plain, text: '{"health":"true"}' },
  },
  { description: 'health', method: 'POST', path: '/health', body: '', expected: getOnly },
  {
    description: 'the head of health',
    method: 'HEAD',
    path: '/health',
    expected: { status: 200, type: plain, text: '' },
    expectedFrom34: { ...getOnly, text: '' },
    better: 'uptime monitors send HEAD',
  },
  {
    description: 'version',
    method: 'GET',
    path: '/version',
    expected: { status: 200, type: json, text: versions },
    expectedFrom34: { status: 200, type: json },
  },
  { description: 'version', method: 'POST', path: '/version', body: '', expected: getOnly },
  {
    description: 'the head of version',
    method: 'HEAD',
    path: '/version',
    expected: { status: 200, type: json, text: '' },
    expectedFrom34: { ...getOnly, text: '' },
    better: 'what can be got has a head (RFC 9110)',
  },
  ...['/livez', '/readyz'].map((path): HttpEdgeCase => {
    const expected = { status: 200, type: plain, text: 'ok\n' };
    return { description: 'since 3.4.29', method: 'GET', path, expected, expectedFrom34: noPage };
  }),
  {
    description: 'the head of metrics',
    method: 'HEAD',
    path: '/metrics',
    expected: { status: 200, text: '' },
  },
  {
    description: 'packed metrics',
    method: 'GET',
    path: '/metrics',
    headers: { 'Accept-Encoding': 'gzip' },
    expected: { status: 200, encoding: 'gzip' },
  },
  {
    description: 'metrics',
    method: 'POST',
    path: '/metrics',
    body: '',
    expected: getOnly,
    expectedFrom34: { status: 200 },
    better: 'a scrape wakes members, so whoever posts there by mistake is told',
  },
  {
    description: 'variables of the process',
    method: 'GET',
    path: '/debug/vars',
    expected: noPage,
    expectedFrom34: { status: 200 },
    better: 'not offered: there is no process of its own',
  },
];

export const edges: readonly HttpEdgeCase[] = [
  ...ignored,
  ...framing,
  ...methods,
  ...paths,
  ...pages,
];
