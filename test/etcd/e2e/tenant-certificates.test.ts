// @module-tag long
/**
 * --client-cert-tenant over real connections: a server with the flag, and a bridge with the flag in front of it.
 * test/router/auth/certificates.test.ts covers the router's rules in detail.
 */
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { connect } from 'node:tls';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { credentials } from '@grpc/grpc-js';
import { Agent, fetch } from 'undici';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { WebSocket } from 'ws';
import { splitAddress } from '../../../etcd/node/bridge/listener/address.ts';
import { MemberRemoveRequestSchema } from '../../../src/common/gen/cluster_pb.js';
import {
  StatusRequestSchema,
  StatusResponseSchema,
} from '../../../src/common/gen/maintenance_pb.js';
import * as rpc from '../../../src/common/gen/rpc_pb.js';
import { type Bridge, GrpcClient, startBridge } from '../../support/bridge.ts';
import { Program } from '../../support/program.ts';
import { waits } from '../../support/waits.ts';
import { type Issued, issue } from '../../support/x509.ts';

const token = 'the-operator+secret&';
const asOperator = { authorization: `Bearer ${token}` };
const waitOptions = { timeout: waits.recovery };
const directory = mkdtempSync(join(tmpdir(), 'quorate-certificates-'));
const [serverCa, clientCa] = [issue('servers'), issue('customers')];
const operator = issue('operator', clientCa);
const certificateFor = (...units: string[]) => issue('apiserver', clientCa, units);
const tlsOf = ({ cert, key }: Issued) => ({ ca: serverCa.cert, cert, key });
const bytes = (value: string) => Buffer.from(value);

function save(name: string, content: string): string {
  writeFileSync(join(directory, name), content);
  return join(directory, name);
}

let program: Program;
let bridge: Bridge;
let url: string;
let metricsUrl: string;
let tenants = 0;

beforeAll(async () => {
  const server = issue('first', serverCa, [], 2048);
  const [cert, key] = [save('server.pem', server.cert), save('server.key', server.key)];
  const ca = save('customers.pem', clientCa.cert);
  const args = [
    ...['--listen-client-urls=https://127.0.0.1:0', '--listen-metrics-urls=https://127.0.0.1:0'],
    ...[`--cert-file=${cert}`, `--key-file=${key}`, `--trusted-ca-file=${ca}`],
    '--client-cert-tenant',
  ];
  // The most permissive settings: only the certificates keep clients apart.
  const env = { API_TOKEN: token, OPEN_DEFAULT: 'true', OPEN_TENANTS: 'true' };
  program = Program.start('scripts/serve.ts', { env, args });
  metricsUrl = await program.waitForOutput(/checks are at (\S+)/);
  url = await program.waitForOutput(/listening on (\S+)/);
  bridge = await startBridge(url, [
    ...['--cert', cert, '--key', key, '--trusted-ca', ca, '--client-cert-tenant', '--token', token],
    ...['--target-cacert', save('servers.pem', serverCa.cert)],
    ...['--target-cert', save('bridge.pem', operator.cert)],
    ...['--target-key', save('bridge.key', operator.key)],
  ]);
});

afterAll(async () => {
  await bridge?.stop();
  await program.stop('SIGTERM');
  rmSync(directory, { recursive: true });
});

interface RequestOptions {
  readonly body?: string;
  readonly headers?: Record<string, string>;
  readonly to?: string;
}

/** A stall of the machine can make any call time out. */
const retried = <T>(call: () => Promise<T>) => vi.waitFor(call, waitOptions);

/** Repeats the request while the service is unavailable, which it may be if the machine stalls. */
async function send(...request: Parameters<typeof sendOnce>) {
  for (let attempts = 1; ; attempts += 1) {
    const response = await sendOnce(...request);
    if (response.status < 503 || attempts === 10) return response;
  }
}

/** Each request has a new connection. */
async function sendOnce(
  identity: Issued,
  method: string,
  path: string,
  { to = url, ...init }: RequestOptions = {},
) {
  const dispatcher = new Agent({ connect: tlsOf(identity) });
  try {
    const response = await fetch(to + path, { method, ...init, dispatcher });
    return { status: response.status, text: await response.text() };
  } finally {
    await dispatcher.destroy();
  }
}

/** Repeats the request until it is complete. */
async function administer(method: string, path: string, body?: object) {
  let result = '';
  const attempt = async () => {
    const init = { headers: asOperator, ...(body && { body: JSON.stringify(body) }) };
    const response = await send(operator, method, `/admin/tenants/${path}`, init);
    result = response.text;
    return `${response.status} ${result}`;
  };
  const success = method === 'DELETE' ? /^(20\d|404)/ : /^20[01]/;
  await vi.waitFor(async () => expect(await attempt()).toMatch(success), waitOptions);
  return JSON.parse(result || '{}') as { id: string; replaced: { floor: number } };
}

async function newTenant(): Promise<{ name: string; certificate: Issued }> {
  const name = `customer-${++tenants}`;
  await administer('PUT', name);
  return { name, certificate: certificateFor(name) };
}

function clientOf({ cert, key }: Issued, address: string): GrpcClient {
  const security = credentials.createSsl(bytes(serverCa.cert), bytes(key), bytes(cert));

  const client = new GrpcClient(address, { security, expectedHost: 'localhost' });
  onTestFinished(() => client.close());
  return client;
}

const put = (client: GrpcClient, key: string, value: string) =>
  client.call(
    'etcdserverpb.KV/Put',
    [rpc.PutRequestSchema, { key: bytes(key), value: bytes(value) }],
    rpc.PutResponseSchema,
  );

/** Returns the value, or the error's code and message. */
async function get(client: GrpcClient, key: string): Promise<string> {
  const request = [rpc.RangeRequestSchema, { key: bytes(key) }] as const;
  return client.call('etcdserverpb.KV/Range', request, rpc.RangeResponseSchema).then(
    ({ kvs }) => Buffer.from(kvs[0]?.value ?? []).toString(),
    (error: Error) => error.message,
  );
}

/** Repeats the write if the machine stalls. */
const write = (client: GrpcClient, key: string, value: string) =>
  expect.poll(() => put(client, key, value).then(() => 'done', String), waitOptions).toBe('done');

/** Collects the values of a key from the first revision on. A stream that fails before its first value is reopened. */
function watch(client: GrpcClient, key: string, startRevision = 1n) {
  const seen = { values: [] as string[], hasEnded: false };
  const value = { key: bytes(key), startRevision };
  const request = create(rpc.WatchRequestSchema, {
    requestUnion: { case: 'createRequest', value },
  });
  let cancel = () => {};
  const open = () => {
    const stream = client.duplex('etcdserverpb.Watch/Watch');
    stream.write(toBinary(rpc.WatchRequestSchema, request));
    stream.on('data', (data: Uint8Array) => {
      const { events, canceled } = fromBinary(rpc.WatchResponseSchema, data);
      seen.values.push(...events.map(({ kv }) => Buffer.from(kv?.value ?? []).toString()));
      seen.hasEnded ||= canceled;
    });
    let isCanceled = false;
    stream.on('error', () => {
      if (seen.values.length > 0) seen.hasEnded = true;
      else setTimeout(() => isCanceled || open(), 50);
    });
    cancel = () => {
      isCanceled = true;
      stream.cancel();
    };
  };
  open();
  onTestFinished(() => cancel());
  return seen;
}

async function keepAlive(client: GrpcClient, ID: bigint): Promise<bigint> {
  const stream = client.duplex('etcdserverpb.Lease/LeaseKeepAlive');
  const schema = rpc.LeaseKeepAliveRequestSchema;
  stream.end(toBinary(schema, create(schema, { ID })));
  const [data] = await once(stream, 'data');
  return fromBinary(rpc.LeaseKeepAliveResponseSchema, data).TTL;
}

describe.each(['server', 'bridge'])('gRPC at the %s', (where) => {
  const connectAs = (identity: Issued) =>
    clientOf(identity, where === 'server' ? new URL(url).host : bridge.address);

  it('keeps the keys, watches and leases of two tenants apart', async () => {
    const [a, b] = [await newTenant(), await newTenant()];
    const [first, second] = [connectAs(a.certificate), connectAs(b.certificate)];
    const watches = [watch(first, 'k'), watch(second, 'k')];
    await Promise.all([write(first, 'k', 'a'), write(second, 'k', 'b')]);
    // Concurrent calls travel in batches.
    const reads = () =>
      Promise.all(Array.from({ length: 40 }, (_, at) => get(at % 2 ? second : first, 'k')));
    await expect.poll(async () => (await reads()).join(''), waitOptions).toBe('ab'.repeat(20));
    const seen = () => watches.map(({ values }) => [...new Set(values)]);
    await expect.poll(seen, waitOptions).toEqual([['a'], ['b']]);

    const grant = [rpc.LeaseGrantRequestSchema, { TTL: 600n }] as const;
    const { ID } = await retried(() =>
      first.call('etcdserverpb.Lease/LeaseGrant', grant, rpc.LeaseGrantResponseSchema),
    );
    const ttls = await retried(() => Promise.all([keepAlive(first, ID), keepAlive(second, ID)]));
    expect(ttls).toEqual([600n, 0n]);
    const inDefault = await send(operator, 'GET', '/v1/kv/k', { headers: asOperator });
    expect(inDefault.status).toBe(404);
  });

  it('allows compaction and status, but no change of members', async () => {
    const client = connectAs((await newTenant()).certificate);
    await retried(async () => {
      const { header } = await put(client, 'k', 'v');
      const compaction = [
        rpc.CompactionRequestSchema,
        { revision: header?.revision ?? 0n },
      ] as const;
      await client.call('etcdserverpb.KV/Compact', compaction, rpc.CompactionResponseSchema);
    });
    const status = [StatusRequestSchema, {}] as const;
    const { leader } = await retried(() =>
      client.call('etcdserverpb.Maintenance/Status', status, StatusResponseSchema),
    );
    const removal = [MemberRemoveRequestSchema, { ID: leader }] as const;
    const remove = () =>
      client.call('etcdserverpb.Cluster/MemberRemove', removal, StatusResponseSchema);
    await expect.poll(() => remove().catch(({ code }) => code), waitOptions).toBe(7);
  });

  it.each([
    [[], 'it has no OU'],
    [['nobody'], 'the tenant nobody, which does not exist'],
    [['a', 'b'], 'its tenant is ambiguous'],
    [['_system'], '"_system" is not a tenant name'],
  ])('refuses the OUs %j with the reason', async (units, reason) => {
    const client = connectAs(certificateFor(...units));
    await expect.poll(() => get(client, 'k'), waitOptions).toMatch(new RegExp(`^7 .*${reason}`));
  });

  it('applies a suspension, a replacement and a reuse of the name to an open connection', async () => {
    const { name, certificate } = await newTenant();
    const client = connectAs(certificate);
    const read = () => expect.poll(() => get(client, 'k'), waitOptions);
    const suspended = watch(client, 'k');
    await write(client, 'k', 'old');
    await expect.poll(() => suspended.values, waitOptions).toContain('old');
    await administer('PATCH', name, { state: 'suspended' });
    await read().toMatch(/suspended/);
    await expect.poll(() => suspended.hasEnded, waitOptions).toBe(true);
    await administer('PATCH', name, { state: 'active' });
    await read().toBe('old');

    // A replacement that has timed out may still have happened.
    await retried(async () => {
      const init = { headers: asOperator, body: JSON.stringify({ id: name }) };
      await sendOnce(operator, 'POST', `/admin/tenants/${name}/replace`, init);
      expect((await administer('GET', name)).id).not.toBe(name);
    });
    await read().toBe('');
    const { replaced } = await administer('GET', name);
    const former = watch(client, 'k', BigInt(replaced.floor + 1));
    await write(client, 'k', 'replaced');
    await expect.poll(() => former.values, waitOptions).toContain('replaced');

    await administer('DELETE', `${name}?purge=1`);
    const { id } = await administer('PUT', name);
    await write(connectAs(certificateFor(name, id)), 'k', 'secret');
    expect(await get(client, 'k')).not.toBe('secret');
    await expect.poll(() => former.hasEnded, waitOptions).toBe(true);
    expect(former.values).not.toContain('secret');
    // A client that keeps calling keeps the bridge's socket for batches open.
    await read().toMatch(new RegExp(`^7 .*needs both OU=${name} and OU=${id}`));
  });
});

describe('HTTP', () => {
  it('the member list has the https URL that the client used', async () => {
    const { certificate } = await newTenant();
    const { text } = await send(certificate, 'POST', '/v3/cluster/member/list', { body: '{}' });
    expect(JSON.parse(text).members[0].clientURLs).toEqual([url]);
  });

  let own: Awaited<ReturnType<typeof newTenant>>;
  let other: typeof own;
  const forged = () => ({
    ...asOperator,
    'quorate-certificate': `secret=${encodeURIComponent(token)}&cn=x&ou=${other.name}`,
  });

  beforeAll(async () => {
    [own, other] = [await newTenant(), await newTenant()];
    for (const { name, certificate } of [own, other]) {
      const stored = async () => (await send(certificate, 'PUT', '/v1/kv/k', { body: name })).text;
      await vi.waitFor(async () => expect(await stored()).toContain('revision'), waitOptions);
    }
  });

  it('confines a client to its tenant, whatever it sends', async () => {
    const init = { headers: forged() };
    expect((await send(own.certificate, 'GET', '/v1/kv/k', init)).text).toBe(own.name);
    for (const path of [`/t/${other.name}/v1/kv/k`, '/admin/tenants', '/metrics'])
      expect((await send(own.certificate, 'GET', path, init)).status).toBe(403);
    const range = await send(own.certificate, 'POST', '/v3/kv/range', {
      ...init,
      body: '{"key":"aw=="}',
    });
    expect(range.text).toContain(btoa(own.name));
  });

  it('accepts a reported certificate only with the secret', async () => {
    const headers = { 'quorate-certificate': `secret=guess&cn=x&ou=${other.name}` };
    expect((await send(operator, 'GET', '/v1/kv/k', { headers })).status).toBe(401);
    expect((await send(operator, 'GET', '/v1/kv/k')).status).toBe(403);
  });

  it('checks every request on a connection, and never reads a body as a request', async () => {
    const foreign = `GET /t/${other.name}/v1/kv/k HTTP/1.1\r\nHost: a\r\n`;
    const inBody = `PUT /t/${other.name}/v1/kv/k HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx`;
    const chunked = `Transfer-Encoding: chunked\r\n\r\n${inBody.length.toString(16)}\r\n${inBody}\r\n0\r\n\r\n`;
    const statuses = await retried(async () => {
      const socket = connect({ ...splitAddress(new URL(url).host), ...tlsOf(own.certificate) });
      socket.write(
        `GET /v1/kv/k HTTP/1.1\r\nHost: a\r\n${chunked}${foreign}Connection: close\r\n\r\n`,
      );
      const codes = [...(await text(socket)).matchAll(/HTTP\/1.1 (\d+)/g)].map(([, code]) => code);
      expect(codes[0]).toBe('200');
      return codes;
    });
    expect(statuses).toEqual(['200', '403']);
    expect((await send(other.certificate, 'GET', '/v1/kv/k')).text).toBe(other.name);
  });

  it('confines HTTP/2 requests', async () => {
    const session = connectHttp2(url, tlsOf(own.certificate));
    onTestFinished(() => session.destroy());
    const read = (path: string) => text(session.request({ ':path': path, ...forged() }));
    await expect.poll(() => read('/v1/kv/k'), waitOptions).toBe(own.name);
    expect(await read(`/t/${other.name}/v1/kv/k`)).toContain('client certificate rejected');
  });

  it('confines WebSockets', async () => {
    const open = (base: string) => {
      const options = { ...tlsOf(own.certificate), headers: forged() };
      return new WebSocket(`${url.replace('https', 'wss')}${base}/v3/kv/range`, options);
    };
    await retried(async () => {
      const socket = open('');
      await once(socket, 'open');
      socket.send('{"key":"aw=="}');
      expect(String(await once(socket, 'message'))).toContain(btoa(own.name));
    });
    expect(String(await once(open(`/t/${other.name}`), 'error'))).toContain('403');
  });

  it('streams a watch', async () => {
    const dispatcher = new Agent({ connect: tlsOf(own.certificate) });
    onTestFinished(() => dispatcher.destroy());
    const body = '{"create_request":{"key":"aw==","start_revision":1}}';
    const response = await fetch(`${url}/v3/watch`, { method: 'POST', body, dispatcher });
    let received = '';
    for await (const chunk of response.body ?? []) {
      received += Buffer.from(chunk).toString();
      if (received.includes(btoa(own.name))) break;
    }
    expect(received).toContain(btoa(own.name));
  });

  it('relays large bodies, and their refusals', async () => {
    const body = Array.from({ length: 100_000 }, (_, at) => at).join();
    const stored = async () => (await send(own.certificate, 'PUT', '/v1/kv/large', { body })).text;
    await expect.poll(stored, waitOptions).toContain('revision');
    expect((await send(own.certificate, 'GET', '/v1/kv/large')).text === body).toBe(true);
    const refused = await send(own.certificate, 'PUT', `/t/${other.name}/v1/kv/large`, { body });
    expect(refused.status).toBe(403);
  });

  it('serves metrics only to a certificate without an OU', async () => {
    for (const to of [metricsUrl, `https://${bridge.address}`])
      expect((await send(own.certificate, 'GET', '/metrics', { to })).status).toBe(403);
    expect((await send(operator, 'GET', '/metrics', { to: metricsUrl })).status).toBe(200);
  });
});

it('works without API_TOKEN and with --client-cert-auth, next to a local HTTP port for the operator', async () => {
  const { cert, key } = issue('alone', serverCa);
  const args = [
    ...['--listen-client-urls=https://127.0.0.1:0', '--listen-client-http-urls=http://127.0.0.1:0'],
    ...[`--cert-file=${save('alone.pem', cert)}`, `--key-file=${save('alone.key', key)}`],
    `--trusted-ca-file=${save('alone-ca.pem', clientCa.cert)}`,
    ...['--client-cert-tenant', '--client-cert-auth'],
  ];
  const open = Program.start('scripts/serve.ts', { env: { OPEN_DEFAULT: 'true' }, args });
  onTestFinished(async () => void (await open.stop('SIGTERM')));
  const local = await open.waitForOutput(/The HTTP-only port is (\S+)\n/);
  const to = await open.waitForOutput(/listening on (\S+)/);
  const store = () => fetch(`${local}/t/acme/v1/kv/k`, { method: 'PUT', body: 'v' });
  await expect.poll(async () => (await store()).text(), waitOptions).toContain('revision');
  const acme = certificateFor('acme');
  const client = clientOf(acme, new URL(to).host);
  await expect.poll(() => get(client, 'k'), waitOptions).toBe('v');
  for (const identity of [acme, operator])
    for (const path of ['/admin/tenants', '/t/other/v1/kv/k'])
      expect((await send(identity, 'GET', path, { to })).status).toBe(403);
});

it('picks up a renewed certificate and a new CA, and keeps the old pair until the new one is complete', async () => {
  const urls = [url, metricsUrl, `https://${bridge.address}`];
  const nameAt = async (at: string) => {
    const socket = connect({ ...splitAddress(new URL(at).host), ...tlsOf(operator) });
    await once(socket, 'secureConnect');
    const name = socket.getPeerCertificate().subject.CN;
    socket.destroy();
    return name;
  };
  const reportedExpiry = async () => {
    const { text } = await send(operator, 'GET', '/metrics?place=node', { to: metricsUrl });
    const seconds = /expiry_timestamp_seconds\{flag="cert-file"\} (\d+)/.exec(text)?.[1];
    return new Date(Number(seconds) * 1_000).getUTCFullYear();
  };
  const renewed = issue('second', serverCa);
  save('server.pem', renewed.cert);
  expect(await Promise.all(urls.map(nameAt))).toEqual(['first', 'first', 'first']);
  await program.waitForOutput(/Keeping the previous certificates: .* does not match/);
  await expect.poll(reportedExpiry, waitOptions).toBe(2048);
  save('server.key', renewed.key);
  expect(await Promise.all(urls.map(nameAt))).toEqual(['second', 'second', 'second']);
  await expect.poll(reportedExpiry, waitOptions).toBe(2049);

  const newCa = issue('more customers');
  const client = issue('operator', newCa);
  expect((await send(client, 'GET', '/version')).status).toBe(403);
  save('customers.pem', clientCa.cert + newCa.cert);
  for (const to of urls) expect((await send(client, 'GET', '/livez', { to })).status).toBe(200);
  save('customers.pem', clientCa.cert);
  expect((await send(client, 'GET', '/version')).status).toBe(403);
});
