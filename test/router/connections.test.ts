/** A connection that was authorized for one tenant never reaches another customer. */
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { certificateHeader } from '../../src/common/auth/client-certificate.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { acceptSockets } from '../sim/client-socket.ts';
import { Connection, connectionKinds } from '../sim/connections.ts';
import { Bucket, Deployment } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';

beforeEach(acceptSockets);
afterEach(() => void vi.restoreAllMocks());

const [path, base] = ['/admin/tenants/acme', '/t/acme'];
const confined = { onlyTenant: 'acme' };
const operator = { authorization: 'Bearer secret' };
const batch = connectionKinds['batch socket'];
const hasSeen = ({ text }: Connection, value: string) =>
  text.includes(value) || text.includes(btoa(JSON.stringify(value)));

const { publicKey, privateKey } = await generateKeyPair('ES256');
const keys = [{ ...(await exportJWK(publicKey)), kid: 'k' }];
const provider = {
  JWT_ISSUER: 'https://id.example',
  JWT_AUDIENCE: 'quorate',
  JWT_KEYS: 'https://id.example/keys',
  JWT_NETWORK: { fetch: async () => Response.json({ keys }) },
};
const sign = (tenant: string) =>
  new SignJWT({ sub: 'ann', quorate: { tenant, scope: 'write' } })
    .setProtectedHeader({ alg: 'ES256', kid: 'k' })
    .setIssuer(provider.JWT_ISSUER)
    .setAudience(provider.JWT_AUDIENCE)
    .setExpirationTime(Math.floor(Date.now() / 1_000) + 600)
    .sign(privateKey);

/** The name's first tenant is deleted, and has the value `stranger`. Its second one has the value `mine`. */
async function deploy(vars = {}) {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', ...vars });
  const write = (value: string) => site.must('PUT', `${base}/v1/kv/a`, value);
  await site.must('PUT', path, {});
  await write('stranger');
  const outdated = new Isolate();
  enterIsolate(outdated);
  await site.must('GET', `${base}/v1/kv/a`);
  beginIsolate();
  await site.must('DELETE', path);
  const { id } = await site.must('PUT', path, {});
  await write('mine');
  const open = (kind: ConstructorParameters<typeof Connection>[0], headers = {}, options = {}) =>
    new Connection(kind, base, headers, (request) => site.stream(request, options));
  /** Lets each connection read or watch this value. */
  async function offer(connections: Connection[], value: string) {
    await site.world.pass(500);
    await write(value);
    for (const connection of connections) connection.use();
    await site.world.pass(500);
    await write(value);
    await site.world.pass(500);
  }
  return { site, id, outdated, open, offer, write };
}

const handovers: Record<string, (site: Deployment) => Promise<unknown>> = {
  deletion: (site) => site.must('DELETE', path).then(() => site.must('PUT', path, {})),
  purge: (site) => site.must('DELETE', `${path}?purge=1`).then(() => site.must('PUT', path, {})),
  undeletion: (site) => site.must('POST', `${path}/undelete`, { id: 'acme', replace: true }),
};

describe.each(Object.entries(handovers))('after its %s, the name', (_, handOver) => {
  test('is out of reach of every open connection', { tags: 'long' }, async () => {
    const { site, id, open, offer } = await deploy({ OPEN_DEFAULT: 'true', ...provider });
    const { token } = await site.must('POST', `${base}/v1/tokens`, { scope: 'write' });
    const bearer = { authorization: `Bearer ${token}` };
    const callers = {
      confined: [{}, confined],
      'confined with a token': [bearer, confined],
      anonymous: [{}],
      API_TOKEN: [operator],
      token: [bearer],
      certificate: [{ [certificateHeader]: `secret=secret&ou=acme&ou=${id}&cn=app` }],
      JWT: [{ authorization: `Bearer ${await sign(id)}` }],
    };
    const openAll = (label: string) =>
      Object.entries(connectionKinds).flatMap(([title, kind]) =>
        Object.entries(callers).map(([caller, [headers, options]]) =>
          Object.assign(open(kind, headers, options), { title: `${label} ${title}, ${caller}` }),
        ),
      );
    const titles = (list: ReturnType<typeof openAll>) => list.map(({ title }) => title);
    const used = openAll('used');
    await offer(used, 'mine');
    const readers = used.filter(({ title }) => !title.includes('long poll'));
    expect(titles(readers.filter((each) => !hasSeen(each, 'mine')))).toEqual([]);
    beginIsolate();
    const all = [...used, ...openAll('unused')];
    await site.world.pass(500);
    await handOver(site);
    for (const _ of [1, 2]) await offer(all, 'stranger');
    expect(titles(all.filter((each) => hasSeen(each, 'stranger')))).toEqual([]);
    for (const connection of all) connection.close();
  });

  test('is out of reach of a long poll that learns of it late', async () => {
    const { site, write } = await deploy();
    beginIsolate();
    const headers = { prefer: 'wait=20', 'if-none-match': '"2"' };
    const polling = site.stream(new Request('http://app/v1/kv/a', { headers }), confined);
    await site.world.pass(500);
    const sockets = vi.spyOn(EventTarget.prototype, 'dispatchEvent').mockReturnValue(true);
    await handOver(site);
    for (const _ of [1, 2]) await write('stranger');
    sockets.mockRestore();
    expect((await site.world.settle(polling)).status).toBe(304);
  });

  test.each([
    ['PUT', '/v1/kv/a', new Uint8Array(1), /retry/],
    ['POST', '/v3/batch', batch.message(), /no leader/],
  ])('is out of reach of a slow upload (%s %s)', async (method, route, bytes, error) => {
    const { site, write } = await deploy();
    const router = new Isolate();
    enterIsolate(router);
    const { readable: body, writable } = new TransformStream();
    const headers = { 'content-type': 'application/protobuf' };
    const init = { method, body, headers, duplex: 'half' } as RequestInit;
    const upload = site.stream(new Request(`http://app${route}`, init), confined);
    await site.world.pass(500);
    beginIsolate();
    await handOver(site);
    await write('stranger');
    enterIsolate(router);
    void new Response(bytes as BodyInit).body?.pipeTo(writable);
    expect(await (await site.world.settle(upload)).text()).toMatch(error);
    expect(await site.must('GET', `${base}/v1/kv/a`)).toBe('stranger');
  });

  test('closes a batch socket, so that its client is authorized again', async () => {
    const { site, open, offer } = await deploy();
    const connection = open(batch, {}, confined);
    await offer([connection], 'mine');
    await handOver(site);
    await offer([connection], 'stranger');
    expect([hasSeen(connection, 'stranger'), connection.socket?.isOpen]).toEqual([false, false]);
  });
});

test('a first request reaches the present customer while its settings change', async () => {
  const { site, outdated } = await deploy({ OPEN_TENANTS: 'true' });
  const router = new Isolate();
  enterIsolate(router);
  const { readable: body, writable } = new TransformStream();
  const init = { method: 'PUT', body, duplex: 'half' } as RequestInit;
  const upload = site.stream(new Request('http://app/v1/kv/a', init), confined);
  await site.world.pass(500);
  enterIsolate(outdated);
  for (const plan of ['free', 'paid']) await site.must('PATCH', path, { labels: { plan } });
  enterIsolate(router);
  void new Response('1').body?.pipeTo(writable);
  expect((await site.world.settle(upload)).status).toBe(200);
});

test('an unused batch socket creates no implicit tenant', async () => {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', OPEN_TENANTS: 'true' });
  await site.must('GET', '/version');
  const connection = new Connection(batch, base, operator, (request) => site.stream(request));
  await site.world.pass(500);
  await site.must('PUT', path, {});
  await site.must('PUT', `${base}/v1/kv/a`, 'mine');
  connection.use();
  await site.world.pass(500);
  expect(connection.text).toContain('mine');
});

test.each(['', '?purge=1'])(
  'a batch socket gets 404 for a deleted tenant with OPEN_TENANTS (DELETE%s)',
  async (query) => {
    const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', OPEN_TENANTS: 'true' });
    await site.must('PUT', path, {});
    await site.must('DELETE', path + query);
    beginIsolate();
    const headers = { ...operator, upgrade: 'websocket' };
    const opening = site.stream(new Request(`http://app${base}/v3/batch`, { headers }));
    expect((await site.world.settle(opening)).status).toBe(404);
  },
);

test.each(['', '?purge=1'])(
  'a batch socket passes over a former customer with OPEN_TENANTS (DELETE%s)',
  async (query) => {
    const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', OPEN_TENANTS: 'true' });
    await site.must('PUT', path, {});
    await site.must('DELETE', path + query);
    await site.must('PUT', path, {});
    await site.must('PUT', `${base}/v1/kv/a`, 'mine');
    beginIsolate();
    const connection = new Connection(batch, base, operator, (request) => site.stream(request));
    await site.world.pass(500);
    connection.use();
    await site.world.pass(500);
    expect(hasSeen(connection, 'mine')).toBe(true);
  },
);

test('a batch socket follows the replacements of its own tenant, even purged ones', async () => {
  const { site, open, offer } = await deploy({ KEEP_DELETED_DAYS: '0' });
  const connections = [open(batch, {}, confined), open(batch, operator)];
  await offer(connections, 'mine');
  for (const value of ['second', 'third']) {
    await site.must('POST', `${path}/replace`);
    await offer(connections, value);
    expect(connections.map((each) => hasSeen(each, value))).toEqual([true, true]);
  }
});

test.each(Object.entries(connectionKinds).filter(([, kind]) => 'message' in kind))(
  'a %s at an outdated router belongs to the present customer',
  async (_, kind) => {
    const { site, outdated, open, offer } = await deploy();
    enterIsolate(outdated);
    const [early, late] = [open(kind, {}, confined), open(kind, {}, confined)];
    await site.world.pass(500);
    beginIsolate();
    await offer([early], 'mine');
    await handovers.undeletion?.(site);
    await offer([late], 'stranger');
    expect([hasSeen(early, 'mine'), hasSeen(late, 'stranger')]).toEqual([true, false]);
    for (const connection of [early, late]) connection.close();
  },
);
