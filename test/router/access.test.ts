/** Who may use a deployment, and which endpoints are public. */

import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { worker } from '../../src/common/runtime/own-export.ts';
import { fetchHandlerAt } from '../../src/entrypoints/fetch.ts';
import { isDeploymentSecret } from '../../src/router/auth/gate.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { fakeMembers, success } from './support/members.ts';
import { RealLeader } from './support/real-leader.ts';

const app = createRouter();

beforeEach(() => beginIsolate());

const tokenRequired: Partial<RouterEnv> = { OPEN_DEFAULT: 'false', OPEN_TENANTS: 'false' };

async function send(vars: Partial<RouterEnv>, path: string, init: RequestInit = {}) {
  const fake = fakeMembers((sent) => success(sent), vars);
  const response = await app.request(path, init, fake.env);
  return { answer: response, text: await response.text(), fake };
}

const bearer = (token: string) => ({ headers: { authorization: `Bearer ${token}` } });

describe('a deployment without a token', () => {
  test.each([
    ['POST', '/v3/kv/range'],
    ['POST', '/v3/kv/put'],
    ['POST', '/v3/nope'],
    ['GET', '/v1/kv/a'],
    ['PUT', '/v1/kv/a'],
    ['POST', '/v1/txn'],
    ['GET', '/v1/status'],
    ['GET', '/metrics'],
    ['GET', '/'],
    ['POST', '/chaos/abort'],
    ['POST', '/t/acme/v3/kv/range'],
    ['GET', '/t/acme/v1/kv/a'],
  ])('returns 401 for %s %s without calling a member', async (method, path) => {
    const { answer: response, fake } = await send(tokenRequired, path, { method });
    expect(response.status).toBe(401);
    expect(response.headers.get('www-authenticate')).toBe('Bearer');
    expect([...fake.sent, ...fake.otherRequests]).toEqual([]);
  });

  test.each(['/health', '/livez', '/readyz', '/readyz?verbose', '/version', '/t/acme/health'])(
    'serves %s locally, so an anonymous client wakes no member and creates no group',
    async (path) => {
      const { answer: response, fake } = await send(tokenRequired, path);
      expect(response.status).toBe(200);
      expect(fake.sent).toEqual([]);
    },
  );

  test('reports no skipped checks to an anonymous client', async () => {
    for (const path of ['/readyz', '/readyz/linearizable_read', '/livez']) {
      const { answer: response, text } = await send(tokenRequired, `${path}?verbose`);
      expect(response.status).toBe(200);
      expect(text).toMatch(/ok\n$/);
      expect(text).not.toContain('_read ok');
    }
    const { text } = await send({}, '/readyz?verbose');
    expect(text).toContain('[+]linearizable_read ok');
  });

  test('rejects every token, even an empty one', async () => {
    for (const token of ['', 'undefined', 'x']) {
      expect((await send(tokenRequired, '/v1/kv/a', bearer(token))).answer.status).toBe(401);
      const empty = { ...tokenRequired, API_TOKEN: '' };
      expect((await send(empty, '/v1/kv/a', bearer(token))).answer.status).toBe(401);
    }
  });

  test("returns etcd's error on /v3 and a problem document on /v1", async () => {
    const v3 = await send(tokenRequired, '/v3/kv/range', { method: 'POST' });
    expect(JSON.parse(v3.text)).toMatchObject({
      code: 16,
      message: 'etcdserver: invalid auth token',
    });
    const v1 = await send(tokenRequired, '/v1/kv/a');
    expect(v1.answer.headers.get('content-type')).toBe('application/problem+json');
    expect(JSON.parse(v1.text)).toMatchObject({ code: 'unauthenticated', status: 401 });
  });
});

afterEach(() => void delete worker.isClone);

test.each([
  ['/v1/kv/a', { API_TOKEN: 'theirs' }, 401],
  ['/v3/kv/range', { API_TOKEN: 'theirs' }, 401],
  ['/v1/kv/a', { OPEN_DEFAULT: 'true', QUORATE_API_TOKEN: 'ours' }, 401],
  ['/v1/kv/a', { JWT_KEYS: '{"keys":[]}', QUORATE_API_TOKEN: 'ours' }, 401],
  ['/t/acme/v1/kv/a', { OPEN_TENANTS: 'true', QUORATE_API_TOKEN: 'theirs' }, 404],
])(
  "an application's refusal of %s with %j names the variable to set",
  async (path, vars, status) => {
    vi.spyOn(console, 'warn').mockImplementation(() => {});
    const { RAFT_NODE } = fakeMembers(new RealLeader().script).env;
    const request = new Request(`http://kv${path}`, {
      headers: { authorization: 'Bearer theirs' },
    });
    const response = await fetchHandlerAt('')(request, { RAFT_NODE, ...vars });
    const text = `${response.status} ${response.headers.get('www-authenticate')} ${await response.text()}`;
    expect(text).toMatch(new RegExp(`^${status} .*rename it to QUORATE_${Object.keys(vars)[0]}`));
  },
);

test.each([
  [true, {}, true],
  [false, {}, false],
  [true, { API_TOKEN: 's3cret' }, false],
  [true, { JWT_KEYS: '{"keys":[]}', JWT_ISSUER: 'a', JWT_AUDIENCE: 'b' }, false],
])(
  'only a clone without credentials suggests npm start: %s, %j',
  async (isClone, vars, suggests) => {
    const { env } = fakeMembers((sent) => success(sent), { ...tokenRequired, ...vars });
    worker.isClone = isClone;
    const response = await fetchHandlerAt('', { isClone })(new Request('http://kv/v1/kv/a'), env);
    expect(response.status).toBe(401);
    expect((await response.text()).includes('npm start')).toBe(suggests);
  },
);

test('the 401 response explains whether to set API_TOKEN or to send a token', async () => {
  const { text } = await send(tokenRequired, '/v1/kv/a');
  expect(JSON.parse(text).detail).toContain('set the secret QUORATE_API_TOKEN');
  const { text: withToken } = await send({ ...tokenRequired, API_TOKEN: 's3cret' }, '/v1/kv/a');
  expect(JSON.parse(withToken).detail).toContain('send a valid token');
});

describe('a deployment with a token', () => {
  const vars = { ...tokenRequired, API_TOKEN: 's3cret' };

  test.each([
    ['Bearer s3cret', 200],
    ['bearer s3cret', 200],
    ['s3cret', 200],
    ['Bearer s3cre', 401],
    ['Bearer s3cret ', 200], // HTTP strips the white space around a header's value.
    ['Bearer s3crets3cret', 401],
    ['Bearer ', 401],
    ['Basic s3cret', 401],
  ])('responds to the Authorization header %j with %i', async (authorization, status) => {
    const init = { method: 'POST', body: '{"key":"YQ=="}', headers: { authorization } };
    expect((await send(vars, '/v3/kv/range', init)).answer.status).toBe(status);
  });

  test("checks the group's health for an authenticated client", async () => {
    const { answer: response, fake } = await send(vars, '/health', bearer('s3cret'));
    expect(response.status).toBe(200);
    expect(fake.sent.map(({ request }) => request.op.case)).toEqual(['maintenance']);
  });

  test('health checks return 404 for an unknown tenant', async () => {
    for (const path of ['/health', '/livez', '/readyz']) {
      const { answer: response, fake } = await send(vars, `/t/acme${path}`, bearer('s3cret'));
      expect(response.status).toBe(404);
      expect(fake.sent).toEqual([]);
    }
  });

  test('an unknown tenant returns 404, but only after authentication', async () => {
    expect((await send(vars, '/t/acme/v1/kv/a')).answer.status).toBe(401);
    const { answer: response, text, fake } = await send(vars, '/t/acme/v1/kv/a', bearer('s3cret'));
    expect(response.status).toBe(404);
    expect(JSON.parse(text)).toMatchObject({ code: 'tenant-not-found' });
    expect(fake.sent).toEqual([]);
    const open = { ...vars, OPEN_TENANTS: 'true' };
    expect((await send(open, '/t/acme/v1/kv?prefix=', bearer('s3cret'))).answer.status).toBe(200);
    expect((await send(open, '/t/acme/v1/kv?prefix=')).answer.status).toBe(401);
  });
});

test.each(['Acme', 'a_b', 'a.b', 'x'.repeat(64), '%61'])(
  'rejects the tenant name %j and explains the naming rule',
  async (tenant) => {
    const { answer: response, text, fake } = await send({}, `/t/${tenant}/v1/kv?prefix=`);
    expect(response.status).toBe(400);
    expect(JSON.parse(text).detail).toContain('1 to 63 lowercase letters, digits and hyphens');
    expect(fake.sent).toEqual([]);
  },
);

test('a path without a tenant after /t/ reaches no group', async () => {
  const { answer: response, fake } = await send({}, '/t//v1/kv?prefix=');
  expect(response.status).toBe(400);
  expect(fake.sent).toEqual([]);
});

test('compares tokens of any length correctly', () => {
  for (const given of ['', 'a', 'ab', 'abc', 'abcabc', 'abd']) {
    const env = { API_TOKEN: 'abc' } as RouterEnv;
    expect(isDeploymentSecret(given, env)).toBe(given === 'abc');
  }
});

describe('a WebSocket, which cannot send an Authorization header', () => {
  test.each([
    ['Bearer, secret', 501],
    ['kv.v1, Bearer, secret', 501],
    ['Bearer, wrong', 401],
    ['Bearer', 401],
    ['secret', 401],
  ])('presents its token as a subprotocol: %s', async (offered, status) => {
    const headers = { 'sec-websocket-protocol': offered };
    // An authenticated request gets 501, because it is a GET without an upgrade.
    const { answer: response } = await send(
      { ...tokenRequired, API_TOKEN: 'secret' },
      '/v3/watch',
      {
        headers,
      },
    );
    expect(response.status).toBe(status);
  });
});

describe('chaos', () => {
  test('returns 404 unless it is enabled', async () => {
    const { answer: response, fake } = await send({}, '/chaos/abort?place=1', { method: 'POST' });
    expect(response.status).toBe(404);
    expect(fake.otherRequests).toEqual([]);
  });

  test('is forwarded to the specified member', async () => {
    const init = { method: 'POST' };
    const { fake } = await send({ CHAOS: 'true' }, '/chaos/abort?tenant=acme&place=2', init);
    expect(fake.otherRequests).toEqual(['acme/2 http://member/chaos?do=abort']);
    const other = await send({ CHAOS: 'true' }, '/chaos/melt?place=2', init);
    expect(other.answer.status).toBe(404);
    const bad = await send({ CHAOS: 'true' }, '/chaos/abort?tenant=A&place=1', init);
    expect(bad.answer.status).toBe(400);
  });
});
