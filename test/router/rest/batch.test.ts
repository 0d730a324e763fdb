/** A call in a batch has the rights and the result that it would have alone. */
import { describe, expect, test } from 'vitest';
import { narrowGrant } from '../../../src/router/auth/grant.ts';
import { captureLog, deployed } from '../../control/recovery.ts';

captureLog();

interface Inner {
  readonly method: string;
  readonly path: string;
  readonly headers?: Record<string, string>;
  readonly body?: string;
}

const operator = { authorization: 'Bearer secret' };
const put = (key: string): Inner => ({ method: 'PUT', path: `/v1/kv/${key}`, body: '1' });
const calls: readonly Inner[] = ['public/a', 'private/a'].flatMap((key) => [
  { method: 'GET', path: `/v1/kv/${key}` },
  { method: 'GET', path: `/v1/kv/${key}?revision=3` },
  put(`${key}2`),
  { method: 'DELETE', path: `/v1/kv/${key}3` },
  { method: 'POST', path: `/v1/increment/${key}4` },
  { method: 'POST', path: '/v1/txn', body: `{"then":[{"type":"get","key":"${key}"}]}` },
]);

async function deploy() {
  const site = await deployed([], { BACKUP_EVERY: '' });
  for (const name of ['acme', 'other']) await site.must('PUT', `/admin/tenants/${name}`, {});
  for (const key of ['public/a', 'private/a']) await site.must('PUT', `/t/acme/v1/kv/${key}`, 1);
  const caller = (credentials: object, grant?: object) => {
    const options = grant && { onlyTenant: { id: 'acme' }, grant: narrowGrant(undefined, grant) };
    const send = ({ method, path, headers, body }: Inner) => {
      const all = { accept: 'application/json', ...credentials, ...headers };
      const request = new Request(`http://app/t/acme${path}`, {
        method,
        headers: all,
        body: body ?? null,
      });
      const read = async (response: Response) => ({
        status: response.status,
        text: await response.text(),
      });
      return site.world.settle(site.stream(request, options).then(read));
    };
    const batch = (inner: readonly object[], headers = {}) =>
      send({ method: 'POST', path: '/v1/batch', headers, body: JSON.stringify({ calls: inner }) });
    return { send, batch };
  };
  const tokenFor = async (path: string, body: object) => ({
    authorization: `Bearer ${(await site.must('POST', path, body)).token}`,
  });
  return { site, caller, tokenFor };
}

const resultsIn = (text: string) =>
  text
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
    .sort((a, b) => a.index - b.index);

const limited = { scope: 'write', prefixes: ['public/'] };
const tenantToken = (body: object) => ['/t/acme/v1/tokens', body] as const;

describe('a batch gains no rights', () => {
  const kinds = {
    'the operator': { headers: operator, statuses: 'ok' },
    'no token': { headers: {}, statuses: '401' },
    'another origin without a token': {
      headers: { origin: 'https://other.example' },
      statuses: '401',
    },
    'a read token': { token: tenantToken({ scope: 'read' }), statuses: '403 ok' },
    'a token with a prefix': { token: tenantToken(limited), statuses: '403 ok' },
    'an admin token': { token: tenantToken({ scope: 'admin' }), statuses: 'ok' },
    'a sign-in link': { token: tenantToken({ scope: 'admin', link: true }), statuses: '401' },
    "another tenant's token": {
      token: ['/t/other/v1/tokens', { scope: 'admin' }],
      statuses: /^40[13]$/,
    },
    'an operator token': { token: ['/admin/tokens', { scope: 'tenants:write' }], statuses: '401' },
    'a read grant': { grant: { scope: 'read' }, headers: operator, statuses: /403/ },
    'a grant with a prefix': { grant: limited, statuses: /403/ },
    'a grant from another origin': {
      grant: limited,
      headers: { origin: 'https://other.example' },
      statuses: '403',
    },
  } as Record<
    string,
    {
      headers?: object;
      token?: readonly [string, object];
      grant?: object;
      statuses: string | RegExp;
    }
  >;

  test.each(Object.entries(kinds))(
    'with %s',
    async (_, { headers = {}, token, grant, statuses }) => {
      const { caller, tokenFor } = await deploy();
      const { send, batch } = caller(token ? await tokenFor(...token) : headers, grant);
      const kindOf = ({ status }: { status: number }) => (status < 300 ? 'ok' : String(status));
      const alone: string[] = [];
      for (const call of calls) alone.push(kindOf(await send(call)));
      const shared: string[] = [];
      for (const half of [calls.slice(0, 6), calls.slice(6)]) {
        const response = await batch(half);
        shared.push(
          ...(response.status === 200 ? resultsIn(response.text) : half.map(() => response)).map(
            kindOf,
          ),
        );
      }
      expect(shared).toEqual(alone);
      const seen = [...new Set(alone)].sort().join(' ');
      expect(seen).toMatch(typeof statuses === 'string' ? new RegExp(`^${statuses}$`) : statuses);
    },
  );
});

test.each([
  ...[
    '/admin/tenants',
    '/t/other/v1/kv/a',
    '/v1/batch',
    '/v1/tokens',
    '/v1/procedures/pay',
    '/v1/watch?key=a',
    '/v1/kv?prefix=',
    '/v1/kv?key64=YQ&prefix=',
    '/v1/kv/../tokens',
    '/v1/kv/%2E%2e/%2e./t/other/v1/kv/a',
    '/v1/kv/a\\..\\b',
    '/v1/kv/a#',
    '/v1/kv/a?at=1h',
    '/v1/kv/a?as=bytes',
    '/v1/kv/a?ticket=x',
    '//other/v1/kv/a',
    'v1/kv/a',
  ].map((path) => ({ method: 'GET', path })),
  ...[
    'authorization',
    'Authorization',
    'origin',
    'cookie',
    'host',
    'kv-client-certificate',
    'cf-connecting-ip',
  ].map((name) => ({ ...put('b'), headers: { [name]: 'x' } })),
  { method: 'GET', path: '/v1/kv/a', headers: { prefer: 'wait=30' } },
  { method: 'OPTIONS', path: '/v1/kv/a' },
  { ...put('b'), body: '*', encoding: 'base64' },
])('a batch with the call %j is refused, and has no effect', async (inner) => {
  const { send, batch } = (await deploy()).caller(operator);
  expect((await batch([put('new'), inner])).status).toBe(400);
  expect((await send({ method: 'GET', path: '/v1/kv/new' })).status).toBe(404);
});

test('a batch has limits, and cannot drop a condition that a gateway has set', async () => {
  const { send, batch } = (await deploy()).caller(operator);
  const { calls_max: callsMax } = JSON.parse((await batch([])).text);
  const refused = [
    await batch(Array(callsMax + 1).fill(put('new'))),
    await batch([{ ...put('new'), body: 'x'.repeat(600_000) }]),
    await batch([put('new')], { 'if-none-match': '*' }),
    await batch([put('new')], { prefer: 'tenant-id=acme' }),
  ];
  expect(refused.map(({ text }) => JSON.parse(text).code)).toEqual([
    'txn-too-large',
    'txn-too-large',
    'bad-request',
    'bad-request',
  ]);
  expect((await send({ method: 'GET', path: '/v1/kv/new' })).status).toBe(404);
});

test('an idempotency key means the same alone and in a batch, and a large result comes last', async () => {
  const { send, batch } = (await deploy()).caller(operator);
  await send({ ...put('large'), body: 'x'.repeat(900_000) });
  const increment = {
    method: 'POST',
    path: '/v1/increment/n',
    headers: { 'idempotency-key': '"a"' },
  };
  const alone = await send(increment);
  const [again] = resultsIn((await batch([increment])).text);
  expect(JSON.parse(again.body).value).toBe(JSON.parse(alone.text).value);
  const { text } = await batch(
    ['large', 'n'].map((key) => ({ method: 'GET', path: `/v1/kv/${key}` })),
  );
  expect(text).toMatch(/^\{"index":1,/);
  expect(resultsIn(text).map(({ body }) => JSON.parse(body).value.length)).toEqual([900_000, 1]);
});
