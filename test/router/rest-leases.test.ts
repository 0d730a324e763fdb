/** /v1/leases, and keys that are attached to a lease with `lease=` or `ttl=`. */
import { fromBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { rulesNeededBy } from '../../src/kv/commands/apply.ts';
import { createRouter } from '../../src/router/app.ts';
import { beginIsolate } from '../support/isolate.ts';
import { type FakeMembers, failure, fakeMembers } from './support/members.ts';
import { RealLeader, useFrozenClock } from './support/real-leader.ts';

const app = createRouter();
let fake: FakeMembers;

useFrozenClock();
beforeEach(() => {
  beginIsolate();
  fake = fakeMembers(new RealLeader().script);
});

async function call(method: string, path: string, body?: string, headers = {}) {
  const init = { method, headers, ...(body === undefined ? {} : { body }) };
  const response = await app.request(path, init, fake.env);
  const text = await response.text();
  const json = text.startsWith('{') ? (JSON.parse(text) as Record<string, unknown>) : {};
  return { status: response.status, headers: response.headers, json };
}

const leaseCount = async (): Promise<unknown> => {
  const response = await app.request('/v3/lease/leases', { method: 'POST', body: '{}' }, fake.env);
  return ((await response.json()) as { leases?: unknown[] }).leases?.length ?? 0;
};

describe('a lease', () => {
  test('is created, read, kept alive and revoked at one URL', async () => {
    const created = await call('POST', '/t/acme/v1/leases', '{"ttl":"30s"}');
    expect([created.status, created.json.ttl]).toEqual([201, 30]);
    const location = created.headers.get('location') ?? '';
    expect(location).toBe(`/t/acme/v1/leases/${created.json.id}`);
    expect((await call('GET', location)).json).toEqual({ ...created.json, granted_ttl: 30 });
    expect((await call('POST', `${location}/keepalive`)).json).toEqual(created.json);
    expect((await call('DELETE', location)).status).toBe(200);
    for (const [method, path] of [
      ['GET', location],
      ['POST', `${location}/keepalive`],
      ['DELETE', location],
    ] as const)
      expect(await call(method, path)).toMatchObject({
        status: 404,
        json: { code: 'lease-not-found' },
      });
  });

  test('lists its keys on request', async () => {
    const { json } = await call('POST', '/v1/leases', '{"ttl":30}');
    await call('PUT', `/v1/kv/a?lease=${json.id}`, 'x');
    const lease = await call('GET', `/v1/leases/${json.id}?keys=1`);
    expect(lease.json.keys).toEqual([{ key: 'a' }]);
  });

  test('may have a client-chosen ID, which must be unique', async () => {
    const body = '{"ttl":30,"id":"9223372036854775807"}';
    expect((await call('POST', '/v1/leases', body)).json.id).toBe('9223372036854775807');
    expect(await call('POST', '/v1/leases', body)).toMatchObject({
      status: 409,
      json: { code: 'lease-exists' },
    });
  });

  test.each(['0', '-1', '-0.5', '9000000001', 'null', 'true'])(
    'a ttl of %s is refused',
    async (ttl) => {
      expect((await call('POST', '/v1/leases', `{"ttl":${ttl}}`)).status).toBe(400);
      expect(fake.sent).toHaveLength(0);
    },
  );

  test.each(['0', 'x', '1.5', '9223372036854775808', '%31'])(
    'an id of %s is refused',
    async (id) => {
      expect((await call('GET', `/v1/leases/${id}`)).status).toBe(400);
      expect(fake.sent).toHaveLength(0);
    },
  );

  test('is created only once for the same Idempotency-Key', async () => {
    const grant = () => call('POST', '/v1/leases', '{"ttl":30}', { 'idempotency-key': '"a"' });
    expect((await grant()).json.id).toBe((await grant()).json.id);
    expect(await leaseCount()).toBe(1);
  });
});

describe('a key with a lease', () => {
  const put = (query: string, headers = {}) => call('PUT', `/v1/kv/a?${query}`, 'x', headers);

  test('is deleted when the lease is revoked', async () => {
    const { json } = await call('POST', '/v1/leases', '{"ttl":30}');
    expect((await put(`lease=${json.id}`)).json).toMatchObject({ created: true, lease: json.id });
    await call('DELETE', `/v1/leases/${json.id}`);
    expect((await call('GET', '/v1/kv/a')).status).toBe(404);
  });

  test('is not written if the lease does not exist', async () => {
    expect(await put('lease=77')).toMatchObject({ status: 404, json: { code: 'lease-not-found' } });
    expect((await call('GET', '/v1/kv/a')).status).toBe(404);
  });

  test('gets its own lease with ttl=', async () => {
    const { status, json } = await put('ttl=30s');
    expect([status, json.ttl]).toEqual([201, 30]);
    const read = await call('GET', '/v1/kv/a', undefined, { accept: 'application/json' });
    expect(read.json.lease).toBe(json.lease);
    await call('DELETE', `/v1/leases/${json.lease}`);
    expect((await call('GET', '/v1/kv/a')).status).toBe(404);
  });

  test('rejects invalid or conflicting ttl= and lease= options', async () => {
    expect((await put('ttl=30&lease=7')).status).toBe(400);
    for (const query of ['ttl=0', 'ttl=x', 'ttl=300000d', 'lease=0', 'lease=x'])
      expect((await put(query)).status).toBe(400);
    expect((await call('DELETE', '/v1/kv/a?ttl=3')).status).toBe(400);
  });

  test('leaves no lease behind if the write fails', async () => {
    await put('');
    expect((await put('ttl=30', { 'if-none-match': '*' })).status).toBe(412);
    expect(await leaseCount()).toBe(0);
  });

  test('keeps its lease when the write is repeated with its Idempotency-Key', async () => {
    const again = () => put('ttl=30', { 'idempotency-key': '"a"' });
    const first = await again();
    expect((await again()).json).toEqual(first.json);
    const other = await call('PUT', '/v1/kv/b?ttl=30', 'x', { 'idempotency-key': '"a"' });
    expect(other.status).toBe(422);
    expect(await leaseCount()).toBe(1);
  });

  /** Version 0.3.0 refuses the commands that set a deadline. */
  function useOldLeader(error: 'NotCapable' | 'PermissionDenied') {
    const { script } = fake;
    fake.script = (sent) => {
      const { op } = sent.request;
      return op.case === 'command' && rulesNeededBy(op.value) > 16 ? failure(error) : script(sent);
    };
  }

  test('is not written again with an ordinary lease after an unknown outcome', async () => {
    await put('');
    fake.sent.length = 0;
    fake.script = () => failure('NotCapable', true);
    expect((await put('ttl=30')).json.outcome).toBe('unknown');
    expect(fake.sent).toHaveLength(1);
  });

  test('has its lease renewed by an old leader when a failed write is repeated', async () => {
    useOldLeader('PermissionDenied');
    const { script } = fake;
    fake.script = (sent) => {
      const { op } = sent.request;
      const isPut = op.case === 'command' && fromBinary(CommandSchema, op.value).op.case === 'once';
      return isPut && rulesNeededBy(op.value) <= 16 ? failure('NoSpace') : script(sent);
    };
    const again = () => put('ttl=30', { 'idempotency-key': '"a"' });
    expect((await again()).status).toBe(507);
    fake.script = script;
    fake.sent.length = 0;
    const { json } = await again();
    expect(json).toMatchObject({ created: true, ttl: 30 });
    const renewed = fake.sent.flatMap(({ request: { op } }) =>
      op.case === 'leaseKeepAlive' ? op.value.ids.map(String) : [],
    );
    expect(renewed).toEqual([json.lease]);
  });

  test("reports an old leader's refusal to renew its lease", async () => {
    useOldLeader('PermissionDenied');
    const again = () => put('ttl=30', { 'idempotency-key': '"a"' });
    await again();
    const { script } = fake;
    const refusals = [failure('PermissionDenied')];
    fake.script = (sent) =>
      (sent.request.op.case === 'leaseKeepAlive' && refusals.pop()) || script(sent);
    expect((await again()).status).toBe(403);
  });

  test('survives a rejected write at an old leader, which leaves no lease of its own', async () => {
    useOldLeader('PermissionDenied');
    const [key, absent] = [{ 'idempotency-key': '"a"' }, { 'if-none-match': '*' }];
    for (const [headers, status] of [
      [key, 201],
      [absent, 412],
      [{ ...key, ...absent }, 422],
    ] as const)
      expect([(await put('ttl=30', headers)).status, await leaseCount()]).toEqual([status, 1]);
  });

  test('gets a new lease if the old one is revoked during a repeated write', {
    tags: 'long',
  }, async () => {
    useOldLeader('NotCapable');
    const again = () => put('ttl=30', { 'idempotency-key': '"a"' });
    const { json } = await again();
    const { script } = fake;
    fake.script = async (sent) => {
      if (sent.request.op.case === 'leaseKeepAlive') {
        fake.script = script;
        await call('DELETE', `/v1/leases/${json.lease}`);
      }
      return script(sent);
    };
    expect(await again()).toMatchObject({ status: 201, json: { ttl: 30 } });
    expect(await leaseCount()).toBe(1);
  });
});
