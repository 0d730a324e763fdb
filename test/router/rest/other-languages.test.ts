/** Requests as Python, PowerShell, Go and Java write them. */

import * as v from 'valibot';
import { beforeEach, describe, expect, test } from 'vitest';
import { adminRoutes } from '../../../src/router/admin/table.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { schemaOf } from '../../../src/router/openapi/fields.ts';
import { preferredWait } from '../../../src/router/rest/keys/long-poll.ts';
import { routes } from '../../../src/router/rest/table.ts';
import { readQuery } from '../../../src/router/routing/params.ts';
import { simulated } from '../../client/simulated.ts';
import { createRouter } from '../../support/router.ts';
import { Group } from '../watch/group.ts';

const app = createRouter();
const all = [...routes, ...adminRoutes];
let env: RouterEnv;

beforeEach(() => {
  ({ env } = new Group());
});

async function call(method: string, path: string, body?: unknown) {
  const init = { method, body: body === undefined ? null : JSON.stringify(body) };
  return (await app.request(`/v1/${path}`, init, env)).json() as Promise<Record<string, unknown>>;
}

test('every flag accepts any letter case', () => {
  const flags = all
    .flatMap(({ query }) => Object.entries(query))
    .filter(([, { schema }]) => schema.type === 'boolean');
  expect(flags.length).toBeGreaterThan(15);
  for (const [name, param] of flags) {
    const read = (text: string) => readQuery(`${name}=${text}`, { [name]: param })[name];
    expect(['True', 'TRUE', 'False', 'FALSE'].map(read)).toEqual([true, true, false, false]);
    expect(() => read('None')).toThrow(name);
  }
});

describe('seconds with a fraction', () => {
  test('work in every duration of a query', () => {
    const durations = all
      .flatMap(({ query }) => Object.entries(query))
      .filter(([name]) => /^(ttl|timeout|max_staleness)$/.test(name));
    expect(durations.length).toBeGreaterThan(50);
    for (const [name, param] of durations) {
      const read = (text: string) => readQuery(`${name}=${text}`, { [name]: param })[name];
      expect(['60.0', '2.5', '1.0E1', '2.5e%2B01'].map(read)).toEqual([
        60_000, 2_500, 10_000, 25_000,
      ]);
      for (const text of ['0.0', '-1.5', '1,5', '1.2.3', '1797847200.5', '1.8e9'])
        expect(() => read(text), text).toThrow(name);
    }
  });

  test.each([2.5, '2.5', '2500ms'])('are rounded up for a lease or a lock: %j', async (ttl) => {
    expect(await call('POST', 'leases', { ttl })).toMatchObject({ ttl: 3 });
    const { lease } = await call('POST', 'locks/l', { ttl, wait: ttl });
    expect(await call('GET', `leases/${lease}`)).toMatchObject({ granted_ttl: 3 });
  });

  test('are rounded up for a ticket', async () => {
    expect(await call('POST', 'tickets', { scope: 'watch', ttl: 2.5 })).toMatchObject({
      expires_in: 3,
    });
  });

  test('work in a long poll', () => {
    const waitOf = (prefer: string) =>
      preferredWait(new Request('http://kv', { headers: { prefer } }));
    expect(['wait=30.0', 'wait=2.5', 'wait=2.'].map(waitOf)).toEqual([30, 2.5, null]);
  });
});

describe('null', () => {
  interface Schema {
    readonly type?: string;
    readonly anyOf?: readonly Schema[];
    readonly oneOf?: readonly Schema[];
    readonly items?: Schema;
    readonly properties?: Readonly<Record<string, Schema>>;
    readonly required?: readonly string[];
  }

  /** Returns the optional fields that reject null, at any depth. */
  function refusing({
    anyOf = [],
    oneOf = [],
    items,
    properties = {},
    required,
  }: Schema): string[] {
    const own = Object.entries(properties)
      .filter(
        ([name, field]) =>
          !required?.includes(name) && !field.anyOf?.some(({ type }) => type === 'null'),
      )
      .map(([name]) => name);
    const inner = [...anyOf, ...oneOf, ...(items ? [items] : []), ...Object.values(properties)];
    return [...own, ...inner.flatMap(refusing)];
  }

  test('is accepted in every optional field, except for guards and in a PATCH', () => {
    const names = all.flatMap(({ method, body }) =>
      body && method !== 'PATCH' ? refusing(schemaOf(body, 'input', '')) : [],
    );
    expect(new Set(names)).toEqual(
      new Set([
        ...['min', 'max', 'ttl', 'start', 'end', 'prefixes', 'unchanged_since', 'all_or_nothing'],
        ...[
          'at',
          'by',
          'deployment',
          'dry_run',
          'id',
          'if_empty',
          'jurisdiction',
          'limit',
          'link',
          'tenant_id',
          'where',
        ],
      ]),
    );
  });

  test('means unset', async () => {
    const put = { type: 'put', key: 'a', value: '1', lease: null, prev: null, encoding: null };
    const get = { type: 'get', key: 'a', revision: null };
    const txn = { compare: null, else: null };
    // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
    expect(await call('POST', 'txn', { ...txn, then: [put, get] })).toMatchObject({
      results: [{ type: 'put' }, { item: { value: '1', lease: null } }],
    });
    expect(await call('POST', 'leases', { ttl: 60, id: null })).toMatchObject({ ttl: 60 });
    const lock = { wait: null, lease: null, queue: null, owner: null };
    expect(await call('POST', 'locks/l', lock)).toHaveProperty('token');
  });

  test.each([
    ['increment/a', { min: null }, 'min'],
    ['increment/a', { max: null }, 'max'],
    ['increment/a', { ttl: null }, 'ttl'],
    ['txn', { else: [{ type: 'delete', start: 'a', end: null }] }, 'else.0.end'],
    ['txn', { else: [{ type: 'delete', start: null, end: 'b' }] }, 'else.0.start'],
    ['increment/a', { by: null }, 'by'],
    ['txn', { all_or_nothing: null }, 'all_or_nothing'],
    ['txn', { tenant_id: null }, 'tenant_id'],
    ['tokens', { scope: 'admin', link: null }, 'link'],
    ['txn', { comapre: null }, 'comapre'],
    ['tokens', { scope: 'read', prefixes: null }, 'prefixes'],
  ])('is rejected by %s in %j', async (path, body, field) => {
    expect(await call('POST', path, body)).toMatchObject({
      code: 'bad-request',
      detail: expect.stringContaining(`${field}: `),
    });
  });

  test('lifts no guard', { tags: ['long'] }, () =>
    simulated(async ({ api, direct }) => {
      const { revision } = await direct.put('a', 'first');
      await direct.put('a', 'second');
      await api('PUT', '/admin/tenants/acme', { size: 1 });
      await api('PUT', '/t/acme/v1/kv/a', {});
      for (const [method, path, body] of [
        ['POST', '/v1/revert', { prefix: 'a', at: revision, dry_run: null }],
        ['POST', '/admin/tenants/acme/replace', { if_empty: null }],
        ['POST', '/admin/tenants/acme/replace', { id: null }],
        ['PUT', '/admin/tenants/eu', { jurisdiction: null }],
      ] as const)
        expect(await api(method, path, body), path).toMatchObject({ status: 400 });
      expect((await direct.get('a'))?.text()).toBe('second');
      expect(await api('GET', '/t/acme/v1/kv/a')).toMatchObject({ status: 200 });
    }),
  );

  test('is rejected as a whole body', async () => {
    expect(await call('POST', 'increment/a', null)).toMatchObject({ code: 'bad-request' });
  });

  test('selects no keys', async () => {
    const body = { else: [{ type: 'delete', key: null, prefix: null }] };
    expect(await call('POST', 'txn', body)).toMatchObject({ code: 'range-required' });
  });

  test('keeps its meaning in a PATCH', () => {
    const patch = adminRoutes.find(
      ({ method, path }) => method === 'PATCH' && path.includes('tenants'),
    );
    const resets = { quota_bytes: null, labels: { plan: null } };
    expect(v.parse(patch?.body ?? v.never(), resets)).toEqual(resets);
  });

  test('gives a new tenant the default settings', { tags: ['long'] }, () =>
    simulated(async ({ api }) => {
      const names = 'size regions replicas local_reads labels quota_bytes history adopt';
      const nulls = Object.fromEntries(names.split(' ').map((name) => [name, null]));
      const settingsOf = async (name: string, body: object) => {
        const { status, json } = await api('PUT', `/admin/tenants/${name}`, body);
        return [status, Object.keys(json), Object.keys(nulls).map((field) => json[field])];
      };
      expect(await settingsOf('a', nulls)).toEqual(await settingsOf('b', {}));
      expect(await settingsOf('b', nulls)).toEqual(await settingsOf('b', {}));
    }),
  );
});

test.each(['GET', 'DELETE'])(
  '%s of a range names a trailing slash as the mistake',
  async (method) => {
    expect(await call(method, 'kv/?prefix=a')).toMatchObject({
      code: 'bad-request',
      detail: expect.stringContaining('remove the trailing slash'),
    });
  },
);
