/** API tokens as a customer's programs use them, in a deployment that requires a token. */
import { Etcd3 } from 'etcd3';
import { expect, it, vi } from 'vitest';
import { startBridge } from '../../support/bridge.ts';
import { withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const env = { API_TOKEN: 's3cret', OPEN_TENANTS: 'true' };

it('a customer needs only its token, which works until it is revoked', async () => {
  await withServer({ members: 3, env }, async ({ url }) => {
    const request = async (method: string, path: string, token: string, body?: string) => {
      const headers = { authorization: `Bearer ${token}` };
      const init = { method, headers, ...(body === undefined ? {} : { body }) };
      const response = await fetch(url + path, init);
      return { status: response.status, text: await response.text() };
    };
    const issue = async (issuer: string, body: object) => {
      const { status, text } = await request(
        'POST',
        '/t/acme/v1/tokens',
        issuer,
        JSON.stringify(body),
      );
      expect([status, text]).toEqual([201, text]);
      return JSON.parse(text) as { id: string; token: string };
    };
    const admin = await issue('s3cret', { scope: 'admin' });
    const writer = await issue(admin.token, { scope: 'write', prefixes: ['app/'] });
    const reader = await issue(admin.token, { scope: 'read' });

    expect(await request('PUT', '/v1/kv/app/a', writer.token, 'one')).toMatchObject({
      status: 201,
    });
    expect(await request('GET', '/t/acme/v1/kv/app/a', reader.token)).toMatchObject({
      text: 'one',
    });
    for (const [method, path, token] of [
      ['PUT', '/v1/kv/other', writer.token],
      ['GET', '/v1/kv/other', writer.token],
      ['GET', '/v1/kv?prefix=', writer.token],
      ['PUT', '/v1/kv/app/a', reader.token],
      ['POST', '/v1/tokens', writer.token],
      ['GET', '/v1/tokens', reader.token],
      ['GET', '/v1/snapshot', writer.token],
    ] as const) {
      const body = method === 'GET' ? undefined : '{"scope":"read"}';
      expect([method, path, (await request(method, path, token, body)).status]).toEqual([
        ...[method, path, 403],
      ]);
    }
    expect(await request('GET', '/t/other/v1/kv/a', admin.token)).toMatchObject({ status: 401 });
    expect(await request('PUT', '/v1/members', admin.token, '{"voters":[1]}')).toMatchObject({
      status: 403,
    });

    const bridge = await startBridge(url);
    const auth = { username: 'token', password: writer.token };
    const client = new Etcd3({ hosts: `http://${bridge.address}`, auth });
    try {
      await client.put('app/b').value('two');
      expect(await client.getAll().prefix('app/').strings()).toEqual({
        'app/a': 'one',
        'app/b': 'two',
      });
      await expect(client.put('b').value('x')).rejects.toThrow(/permission denied/);
    } finally {
      client.close();
      await bridge.stop();
    }

    for (const [name, { token }] of Object.entries({ 'app/job': writer, job: admin }))
      expect(
        await request('POST', `/v1/locks/${name}`, token, `{"owner":"${name}"}`),
      ).toMatchObject({ status: 200 });
    const read = async (path: string) =>
      JSON.parse((await request('GET', path, writer.token)).text);
    const since = expect.stringMatching(/^\d{4}-.*Z$/);
    expect((await read('/v1/locks')).locks).toMatchObject([{ name: 'app/job', since }]);
    const { leases } = await read('/v1/leases?keys=1');
    expect(leases).toMatchObject([{ keys: [{ key: expect.stringMatching(/^app\/job\//) }] }]);
    expect(await read('/v1/kv?prefix=app/&delimiter=/&counts=1&value_bytes=2')).toMatchObject({
      items: [{ value: 'on', size: 3 }, { value: 'tw' }],
      prefixes: [{ prefix: 'app/job/', count: 1 }],
    });
    // One follower may still be catching up.
    await vi.waitFor(async () => {
      const { leader, members } = await read('/v1/status');
      expect(members).toMatchObject([{ health: 'ok' }, { health: 'ok' }, { health: 'ok' }]);
      const place = expect.any(Number);
      expect(members[leader - 1].roundTrips).toContainEqual({ place, ms: expect.any(Number) });
    }, waits.recovery);
    expect(await read('/v1/kv?prefix=app/&contains=TW')).toMatchObject({
      items: [{ value: 'two' }],
    });
    expect(await read('/v1/me')).toMatchObject({ tenant: 'acme', write: [{ prefix: 'app/' }] });

    const link = async (token: string) => {
      const { text } = await request('POST', '/v1/tickets', token, '{"scope":"snapshot"}');
      return fetch(`${url}/v1/snapshot?ticket=${JSON.parse(text).ticket}`);
    };
    const file = await link(admin.token);
    expect(file.headers.get('content-disposition')).toMatch(/^attachment; filename="acme-/);
    expect((await file.arrayBuffer()).byteLength).toBeGreaterThan(100);
    expect((await link(writer.token)).status).toBe(403);

    const ticket = await request('POST', '/v1/tickets', writer.token, '{"scope":"watch"}');
    const path = `/v1/watch?prefix=app/&from=1&ticket=${JSON.parse(ticket.text).ticket}`;
    const watch = await fetch(url + path, { headers: { accept: 'text/event-stream' } });
    const events = (watch.body as ReadableStream<Uint8Array>).getReader();
    expect(watch.status).toBe(200);

    expect(await request('DELETE', `/v1/tokens/${writer.id}`, admin.token)).toMatchObject({
      status: 200,
    });
    expect(await request('PUT', '/v1/kv/app/a', writer.token, 'x')).toMatchObject({ status: 401 });
    expect(await request('GET', '/v1/kv/app/a', writer.token)).toMatchObject({ status: 401 });
    // The watch ends, too.
    for (let done = false; !done;) ({ done } = await events.read());
    expect(await request('GET', '/v1/kv/app/a', reader.token)).toMatchObject({ text: 'one' });

    const log = await request('GET', '/t/acme/v1/audit', admin.token);
    const { entries } = JSON.parse(log.text) as { entries: Record<string, string>[] };
    expect(entries.map(({ who, client, action }) => [who, client, action])).toEqual([
      [`token:${admin.id}`, '127.0.0.1', 'token-revoke'],
      [`token:${admin.id}`, '127.0.0.1', 'token-create'],
      [`token:${admin.id}`, '127.0.0.1', 'token-create'],
      ['operator', '127.0.0.1', 'token-create'],
    ]);
    expect(Math.abs(Date.parse(entries[0]?.time ?? '') - Date.now())).toBeLessThan(30_000);
  });
});
