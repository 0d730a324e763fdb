/** Tests the rights and the lifetime of each credential against docs/operate/access.md. */
import { describe, expect, test } from 'vitest';
import { TokenScope } from '../../../src/common/gen/tenant_pb.js';
import { grantCredentials, narrowGrant } from '../../../src/router/auth/grant.ts';
import { principalIn } from '../../../src/router/auth/jwt-claims.ts';
import type { Grant } from '../../../src/router/env.ts';
import { simulated } from '../../client/simulated.ts';

const bearer = (token: string) => ({ authorization: `Bearer ${token}` });
const dayMs = 86_400_000;

const actions = {
  'read a': ['GET', '/v1/kv?prefix=a'],
  'read b': ['GET', '/v1/kv?prefix=b'],
  'write a': ['PUT', '/v1/kv/a', {}],
  'lock b': ['POST', '/v1/locks/b', {}],
  'list tokens': ['GET', '/v1/tokens'],
  'transfer leadership': ['POST', '/v1/leader', { place: 1 }],
  'list tenants': ['GET', '/admin/tenants'],
} as const;

test.each([
  [{ scope: 'read' }, 'read a, read b'],
  [{ scope: 'write', prefixes: ['a'] }, 'read a, write a'],
  [{ scope: 'admin' }, 'read a, read b, write a, lock b, list tokens'],
  [{ scope: 'admin', link: true }, ''],
])('a token with %j may "%s" until it expires', (rights, expected) =>
  simulated(async ({ api, fleet }) => {
    const { token } = (await api('POST', '/v1/tokens', { ...rights, ttl: 10 })).json;
    for (const [ms, names] of [
      [8_000, expected],
      [3_000, ''],
    ] as const) {
      await fleet.sleep(ms);
      const allowed: string[] = [];
      for (const [name, [method, path, body]] of Object.entries(actions))
        if (![401, 403].includes((await api(method, path, body, bearer(token))).status))
          allowed.push(name);
      expect(allowed.join(', ')).toBe(names);
    }
  }),
);

test('a token is described alike when it is created, listed and revoked, but shown only once', () =>
  simulated(async ({ api }) => {
    for (const [ttl, days] of [
      [undefined, 90],
      ['12h', 0.5],
      [86_400, 1],
    ] as const) {
      const given = { name: 'shop', scope: 'write', prefixes: ['orders/'] };
      const { token: _, ...described } = (await api('POST', '/v1/tokens', { ...given, ttl })).json;
      expect(described).toMatchObject(given);
      expect(Date.parse(described.created_at)).toBeCloseTo(Date.now(), -4);
      expect(Date.parse(described.expires_at)).toBeCloseTo(Date.now() + days * dayMs, -4);
      expect((await api('GET', '/v1/tokens')).json).toEqual({ tokens: [described] });
      expect((await api('DELETE', `/v1/tokens/${described.id}`)).json).toEqual(described);
    }
  }));

test.each(['API_TOKEN', 'an API token'])(
  'a ticket of %s works once, for its scope and TTL',
  (kind) =>
    simulated(async ({ api, serve, fleet }) => {
      const token =
        kind === 'API_TOKEN'
          ? 'secret'
          : (await api('POST', '/v1/tokens', { scope: 'admin' })).json.token;
      const issue = async (scope: string) => {
        const { json } = await api('POST', '/v1/tickets', { scope, ttl: 10 }, bearer(token));
        expect(json).toMatchObject({ scope, expires_in: 10 });
        return json.ticket;
      };
      const use = async (ticket: string, path = 'watch?key=a&') => {
        const response = await serve(`https://quorate/v1/${path}ticket=${ticket}`);
        return response.ok ? 'accepted' : `${response.status} ${await response.text()}`;
      };
      const [early, late, snapshot] = [
        await issue('watch'),
        await issue('watch'),
        await issue('snapshot'),
      ];
      await fleet.sleep(8_000);
      for (const wrong of [snapshot, `x${early}`, `${early}xx`])
        expect(await use(wrong)).toMatch(/^401 (?!.*expired at)/);
      expect(await use(early, 'snapshot?')).toMatch(/^401/);
      expect(await use(snapshot, 'snapshot?')).toBe('accepted');
      expect(await use(early)).toBe('accepted');
      expect(await use(early)).toMatch(/^401.*already been used/);
      await fleet.sleep(3_000);
      expect(await use(late)).toMatch(/^401.*the ticket (has )?expired/);
    }),
);

test.each([
  ['tokens', { scope: 'read' }, 'ttl', [1, 1.5, '3650d'], [0, '3651d', 'soon']],
  ['tokens', { scope: 'admin' }, 'prefixes', [undefined], [[], ['a']]],
  ['tickets', { scope: 'watch' }, 'ttl', [1, 60], [0, 61]],
  ['leases', {}, 'ttl', [1, '2m', 9e9], [0, 9e9 + 1]],
  ['leases', { ttl: 5 }, 'id', ['-17', '9223372036854775807'], ['0', '7x', 'x7']],
  ['locks/NAME', {}, 'wait', [0, 60, '1m'], [-1, 61, '61s']],
])('POST /v1/%s with %j checks the range of %s', (path, body, field, valid, invalid) =>
  simulated(async ({ api }) => {
    for (const [at, value] of [...valid, ...invalid].entries()) {
      const { json } = await api('POST', `/v1/${path.replace('NAME', `l${at}`)}`, {
        ...body,
        [field]: value,
      });
      expect(json.code, String(value)).toBe(at < valid.length ? undefined : 'bad-request');
    }
  }),
);

test('only API_TOKEN reaches the registry, and only to repair it', () =>
  simulated(async ({ api }) => {
    await api('PUT', '/admin/tenants/acme', {});
    expect((await api('GET', '/t/_system/v1/members')).status).toBe(200);
    expect((await api('GET', '/t/_system/v1/members', undefined, bearer('wrong'))).status).toBe(
      401,
    );
    expect((await api('GET', '/t/_system/v1/kv?prefix=')).status).toBe(400);
    expect((await api('GET', '/t/nobody/v1/members')).status).toBe(404);
  }));

test('a token is valid only at its own tenant, and only until that is emptied', () =>
  simulated(async ({ api }) => {
    for (const name of ['acme', 'other']) await api('PUT', `/admin/tenants/${name}`, {});
    const issue = async () =>
      (await api('POST', '/t/acme/v1/tokens', { scope: 'read' })).json.token;
    const statuses = (token: string) =>
      Promise.all(
        ['', '/t/acme', '/t/other'].map(
          async (base) =>
            (await api('GET', `${base}/v1/kv?prefix=`, undefined, bearer(token))).status,
        ),
      );
    const old = await issue();
    expect(await statuses(old)).toEqual([200, 200, 401]);
    await api('POST', '/admin/tenants/acme/replace', {});
    expect(await statuses(await issue())).toEqual([200, 200, 401]);
    expect(await statuses(old)).toEqual([401, 401, 401]);
  }));

describe('a grant', () => {
  const credentialsOf = (more: object) =>
    grantCredentials(narrowGrant(undefined, { scope: 'read', ...more }) as Grant);

  test.each([
    [undefined, 300_000],
    ['1s', 1_000],
    ['1d', dayMs],
  ])('with the TTL %s lasts %i ms', (ttl, ttlMs) => {
    expect(narrowGrant(undefined, { scope: 'read', ttl })).toMatchObject({ ttlMs });
  });

  test('needs a scope, and prefixes that fit into a command', () => {
    const prefixes = Array.from({ length: 20 }, (_, at) => String(at).repeat(120));
    expect(() => credentialsOf({ prefixes })).toThrow('exceed 2048 bytes');
    expect(() => narrowGrant(undefined, { user: 'ann' })).toThrow('scope: missing');
  });
});

test.each([
  [{ sub: 17 }, { who: '17' }],
  [{ sub: null, client_id: 'job' }, { who: 'job' }],
  [{ sub: undefined, common_name: 'machine', client_id: 'job' }, { who: 'machine' }],
  [{ email: 5 }, { who: 'ann' }],
  [{ app: { roles: ['quorate:admin:acme', 'quorate:read:acme'] } }, { scope: TokenScope.ADMIN }],
  [{ app: { roles: ' ["quorate:write:acme"]' } }, { scope: TokenScope.WRITE }],
  [{ app: { roles: [' {"tenant":"acme","scope":"read"}'] } }, { prefixes: [] }],
  [{ app: null }, 'has no claim'],
  [{ app: { roles: null } }, 'has no claim'],
  [{ app: {}, web: { roles: 'quorate:operator' } }, 'has no claim'],
  [{ app: { roles: 'quorate:not-admin:acme' } }, 'is invalid'],
])('a JWT with the claims %j gives %j', (claims, expected) => {
  const read = () =>
    principalIn(
      { sub: 'ann', app: { roles: 'quorate:read:acme' }, ...claims } as never,
      'app.roles',
    );
  if (typeof expected === 'string') expect(read).toThrow(expected);
  else expect(read()).toMatchObject({ tenant: 'acme', identity: expected });
});
