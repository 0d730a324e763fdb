/** A page of another origin gets no access that a browser has without a token. */

import { beforeEach, describe, expect, test } from 'vitest';
import {
  certificateHeader,
  certificateHeaderValue,
} from '../../src/common/auth/client-certificate.ts';
import { narrowGrant } from '../../src/router/auth/grant.ts';
import type { RouterOptions } from '../../src/router/env.ts';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const origin = 'https://other.example';
const page = { origin, 'sec-fetch-site': 'cross-site' };
const refused = expect.stringMatching(/^403 .*CORS_ORIGINS/);
const served = expect.stringMatching(/^20/);

beforeEach(() => void beginIsolate());

function deploy(vars: object = {}, options: RouterOptions = {}) {
  const fleet = new ManualFleet({ MEMBERS: '1', OPEN_DEFAULT: 'true', ...vars });
  /** Returns the status and the body, unless the body is a stream. */
  return (line: string, headers: Record<string, string> = {}, body?: object) => {
    const [method = '', path = ''] = line.split(' ');
    const init = { method, headers, body: body ? JSON.stringify(body) : null };
    const request = new Request(`http://kv.test${path}`, init);
    const send = async () => {
      const response = await app.fetch(request, fleet.fake.env, undefined, options);
      return `${response.status} ${await response.text()}`;
    };
    return fleet.run(send());
  };
}

describe('an open server', () => {
  test.each([
    ['POST /v1/txn', JSON.parse('{"then":[{"type":"delete","key":"k"}]}')],
    ['POST /v3/kv/deleterange', { key: btoa('k') }],
    ['POST /v3/kv/%72ange', { key: btoa('k') }],
    ['POST /v3/auth/authenticate', { name: 'root', password: 'guess' }],
    ['POST /v1/restore', {}],
    ['GET /v1/kv/k', undefined],
    ['GET /metrics', undefined],
  ])('refuses %s, also with a token that is invalid', async (line, body) => {
    const send = deploy();
    await send('PUT /v1/kv/k', {}, {});
    for (const token of [{}, { authorization: 'Bearer junk' }, { 'grpc-metadata-token': 'junk' }])
      expect(await send(line, { ...page, ...token }, body)).toEqual(refused);
    expect(await send('GET /v1/kv/k')).toBe('200 {}');
  });

  test.each([
    [{ 'sec-fetch-site': 'same-origin', origin }, served],
    [{ 'sec-fetch-site': 'none' }, served],
    [{ 'sec-fetch-site': 'same-site' }, refused],
    [{ 'sec-fetch-site': 'cross-site', origin: 'http://kv.test' }, refused],
    [{ origin: 'https://kv.test' }, served],
    [{ origin: 'http://kv.test:8080' }, refused],
    [{ origin: 'null' }, refused],
    [{ origin, 'x-forwarded-host': 'Other.example:443, proxy' }, served],
    [{ origin, 'x-forwarded-host': 'other.example:8443' }, refused],
  ])('judges the headers %j', async (headers, expected) => {
    expect(await deploy()('PUT /v1/kv/k', headers, {})).toEqual(expected);
  });

  test.each([origin, '*', 'https://*.example'])('serves CORS_ORIGINS=%s', async (CORS_ORIGINS) => {
    expect(await deploy({ CORS_ORIGINS })('PUT /v1/kv/k', page, {})).toEqual(served);
  });

  test('serves a valid token or ticket', async () => {
    const send = deploy();
    const operator = { ...page, authorization: 'Bearer secret' };
    const fieldOf = (response: string, name: string) => JSON.parse(response.slice(4))[name];
    const created = await send('POST /v1/tokens', operator, { name: 'page', scope: 'write' });
    const customer = { ...page, authorization: `Bearer ${fieldOf(created, 'token')}` };
    for (const headers of [operator, customer]) {
      expect(await send('POST /v3/kv/put', headers, { key: btoa('k') })).toEqual(served);
      const ticket = fieldOf(await send('POST /v1/tickets', headers, { scope: 'watch' }), 'ticket');
      // The route rejects the empty key only after the caller has been admitted.
      expect(await send(`GET /v1/watch?key=&ticket=${ticket}`, page)).toMatch(/^400/);
    }
    expect(await send('GET /v1/watch?key=&ticket=junk', page)).toMatch(/^401/);
    const withoutToken = deploy({ API_TOKEN: '' });
    expect(await withoutToken('GET /v1/watch?key=&ticket=junk', page)).toEqual(refused);
  });

  test('still serves preflights and links to its pages', async () => {
    const send = deploy();
    for (const path of ['/v1/kv/k', '/v3/kv/range'])
      expect(await send(`OPTIONS ${path}`, page)).toEqual(served);
    const link = { 'sec-fetch-site': 'cross-site', accept: 'text/html' };
    for (const path of ['/', '/console/', '/docs/', '/version'])
      expect(await send(`GET ${path}`, link)).toMatch(/^[23]0/);
  });
});

test("a tenant's client certificate does not admit another origin", async () => {
  const send = deploy({ OPEN_DEFAULT: 'false' });
  const certificate = { [certificateHeader]: certificateHeaderValue('cn=a&ou=default', 'secret') };
  expect(await send('PUT /v1/kv/k', certificate, {})).toEqual(served);
  expect(await send('PUT /v1/kv/k', { ...certificate, ...page }, {})).toEqual(refused);
});

test.each([
  ['', refused],
  ['*', refused],
  [`*, ${origin}`, served],
])(
  'under a grant, only a listed origin counts: CORS_ORIGINS=%s',
  async (CORS_ORIGINS, expected) => {
    const grant = narrowGrant(undefined, { scope: 'write' });
    const send = deploy({ CORS_ORIGINS }, { onlyTenant: 'default', grant });
    expect(await send('PUT /v1/kv/k', { origin: 'http://kv.test' }, {})).toEqual(served);
    const headers = { ...page, authorization: 'Bearer secret' };
    expect(await send('PUT /v1/kv/k', headers, {})).toEqual(expected);
  },
);

test.each([
  ['localhost:2379', true],
  ['a.LOCALHOST.', true],
  ['127.0.0.2', true],
  ['[::1]:2379', true],
  ['kv.internal:80', true],
  ['tenants.test', true],
  ['othertenants.test', false],
  ['localhost.other.example', false],
  ['127.0.0.1.other.example', false],
])('a server that is open only by default serves the host %s: %s', async (host, isServed) => {
  const send = deploy({ OPEN_HOSTS: 'localhost,kv.internal', TENANT_HOST: 'tenants.test' });
  const expected = isServed ? served : expect.stringMatching(/^403 .*OPEN_DEFAULT=true/);
  expect(await send('POST /v3/kv/range', { host }, { key: btoa('k') })).toEqual(expected);
});

test('a link or an image of a listed origin is refused, because it names no origin', async () => {
  const send = deploy({ CORS_ORIGINS: origin });
  await send('PUT /v1/kv/k', {}, {});
  const link = { referer: `${origin}/`, 'sec-fetch-site': 'cross-site' };
  expect(await send('GET /v1/kv/k', link)).toMatch(/^403 .*no Origin header.*crossorigin/);
  expect(await send('GET /v1/kv/k', page)).toEqual(served);
});
