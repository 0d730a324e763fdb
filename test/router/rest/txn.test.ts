// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Comparisons of ranges and `tenant_id`, through the router and real groups in virtual time. */
import { beforeEach, expect, test } from 'vitest';
import { enterIsolate, Isolate } from '../../../src/common/runtime/isolate.ts';
import { Fleet } from '../../sim/fleet.ts';
import { beginIsolate } from '../../support/isolate.ts';

let fleet: Fleet;
beforeEach(() => {
  fleet = new Fleet(1);
});

const call = async (...request: Parameters<Fleet['request']>) =>
  (await fleet.world.settle(fleet.request(...request)))?.json;
const txn = (body: object, token?: string) => call('POST', '/v1/txn', body, token);
const write = [{ type: 'put', key: 'a/done', value: '1' }];

test('a comparison of a range must be true for each of its keys', async () => {
  for (const key of ['a/1', 'a/2', 'b']) await call('PUT', `/v1/kv/${key}`, 1);
  const holds = async (range: object, value: number) => {
    const compare = [{ ...range, target: 'mod_revision', op: '<', value }];
    return (await txn({ compare })).succeeded;
  };
  for (const [range, newest] of [
    [{ prefix: 'a/' }, 3],
    [{ prefix: '' }, 4],
    [{ start: 'a/2' }, 4],
    [{ end: 'a/2' }, 2],
    [{ start: 'a/2', end: 'b' }, 3],
    [{ prefix: btoa('a/'), encoding: 'base64' }, 3],
    [{ prefix: 'missing/' }, 0],
    [{ start: 'b', end: 'a' }, 0],
  ] as const)
    expect([range, await holds(range, newest), await holds(range, newest + 1)]).toEqual([
      range,
      false,
      true,
    ]);
  const compare = [{ prefix: 'a/', target: 'value', value: '1' }];
  expect(await txn({ compare, then: write })).toMatchObject({ succeeded: true, revision: 5 });
});

test.each([{}, { key: 'a', prefix: 'a' }, { prefix: 'a', end: 'b' }, { end: '' }, { key: '' }])(
  'a comparison of %j is refused',
  async (keys) => {
    const compare = [{ ...keys, target: 'version', value: 0 }];
    expect((await txn({ compare, then: write })).code).toBe('bad-request');
  },
);

test('a comparison needs permission to read its whole range', async () => {
  const { token } = await call('POST', '/v1/tokens', { scope: 'write', prefixes: ['a/'] });
  for (const then of [[], write])
    for (const [range, code] of [
      [{ prefix: 'a/' }, undefined],
      [{ start: 'a/1', end: 'a/2' }, undefined],
      [{ prefix: 'a' }, 'permission-denied'],
      [{ prefix: '' }, 'permission-denied'],
      [{ start: 'a/1' }, 'permission-denied'],
      [{ start: 'a/1', end: 'b' }, 'permission-denied'],
    ] as const) {
      const compare = [{ ...range, target: 'version', value: 0 }];
      expect([range, (await txn({ compare, then }, token)).code]).toEqual([range, code]);
    }
});

test.each(['default', 'acme'])(
  'after %s is restored, its old ID is refused, and a router that still has it accepts the new one',
  async (name) => {
    if (name !== 'default') await call('PUT', `/admin/tenants/${name}`, {});
    const base = `/t/${name}/v1`;
    await call('PUT', `${base}/kv/a`, 1);
    const stale = new Isolate();
    enterIsolate(stale);
    const old = (await call('POST', `${base}/txn`, { then: write })).tenant_id;
    expect((await call('POST', `${base}/txn`, { tenant_id: old })).succeeded).toBe(true);

    beginIsolate();
    const headers = { authorization: 'Bearer secret' };
    const snapshot = await fleet.world.settle(fleet.fetch(`${base}/snapshot`, { headers }));
    const upload = { method: 'POST', headers, body: snapshot?.body as Uint8Array<ArrayBuffer> };
    await fleet.world.settle(fleet.fetch(`${base}/restore?replace=1`, upload));
    const { tenant_id, revision } = await call('POST', `${base}/txn`, {});
    expect(tenant_id).not.toBe(old);
    expect(await call('POST', `${base}/txn`, { tenant_id: old, then: write })).toMatchObject({
      status: 412,
      code: 'tenant-replaced',
      outcome: 'not-applied',
    });

    enterIsolate(stale);
    const commit = () => call('POST', `${base}/txn`, { tenant_id, then: write });
    expect(await commit()).toMatchObject({ status: 503, retryable: true });
    expect(await commit()).toMatchObject({ succeeded: true, revision: revision + 1 });
  },
);
