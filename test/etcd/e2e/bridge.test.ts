/** The gRPC bridge in front of a service, as a gRPC client sees it. (test/methods/etcd has etcd's own clients.) */

import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { credentials } from '@grpc/grpc-js';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  HealthCheckRequestSchema,
  HealthCheckResponseSchema,
} from '../../../src/common/gen/health_pb.js';
import {
  AuthEnableRequestSchema,
  AuthEnableResponseSchema,
  AuthenticateRequestSchema,
  AuthenticateResponseSchema,
  AuthUserAddRequestSchema,
  AuthUserAddResponseSchema,
  AuthUserGrantRoleRequestSchema,
  AuthUserGrantRoleResponseSchema,
  LeaseGrantRequestSchema,
  LeaseGrantResponseSchema,
  LeaseKeepAliveRequestSchema,
  LeaseKeepAliveResponseSchema,
  PutRequestSchema,
  PutResponseSchema,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
  RangeStreamResponseSchema,
  TxnRequestSchema,
  TxnResponseSchema,
  WatchRequestSchema,
  type WatchResponse,
  WatchResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import {
  CampaignRequestSchema,
  CampaignResponseSchema,
  LeaderRequestSchema,
  LeaderResponseSchema,
} from '../../../src/common/gen/v3election_pb.js';
import { LockRequestSchema, LockResponseSchema } from '../../../src/common/gen/v3lock_pb.js';
import { type Bridge, GrpcClient, startBridge } from '../../support/bridge.ts';
import { certPath } from '../../support/cert-path.ts';
import { type Server, startServer, withServer } from '../../support/server.ts';

const bytes = (text: string) => new TextEncoder().encode(text);
const text = (data: Uint8Array | undefined) => new TextDecoder().decode(data);
const certs = (name: string) => readFileSync(certPath(name));

/** Set this to 5,000 for a manual run. */
const streamsAtOnce = Number(process.env.BRIDGE_STREAMS ?? 2_000);

let server: Server;
let bridge: Bridge;
let client: GrpcClient;

beforeAll(async () => {
  server = await startServer({ members: 3, chaos: true });
  bridge = await startBridge(server.url);
  client = new GrpcClient(bridge.address);
});

afterAll(async () => {
  client.close();
  await bridge.stop();
  await server.stop();
});

const put = (grpcClient: GrpcClient, key: string, value: string) =>
  grpcClient.call(
    'etcdserverpb.KV/Put',
    [PutRequestSchema, { key: bytes(key), value: bytes(value) }],
    PutResponseSchema,
  );
const get = (grpcClient: GrpcClient, key: string) =>
  grpcClient.call(
    'etcdserverpb.KV/Range',
    [RangeRequestSchema, { key: bytes(key) }],
    RangeResponseSchema,
  );
const grant = (ttl: bigint) =>
  client.call(
    'etcdserverpb.Lease/LeaseGrant',
    [LeaseGrantRequestSchema, { TTL: ttl }],
    LeaseGrantResponseSchema,
  );

/** Opens a watch stream and queues its responses in order. */
function openWatchStream(grpcClient: GrpcClient) {
  const stream = grpcClient.duplex('etcdserverpb.Watch/Watch');
  const received: (WatchResponse | { code: number; details: string })[] = [];
  let wake = () => {};
  stream.on('data', (data: Uint8Array) => {
    received.push(fromBinary(WatchResponseSchema, data));
    wake();
  });
  stream.on('error', ({ code, details }: Error & { code: number; details: string }) => {
    received.push({ code, details });
    wake();
  });
  const send = (requestUnion: MessageInitShape<typeof WatchRequestSchema>['requestUnion']) =>
    stream.write(
      toBinary(WatchRequestSchema, create(WatchRequestSchema, { requestUnion } as never)),
    );
  const next = async () => {
    while (received.length === 0)
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    return received.shift();
  };
  return {
    send,
    next,
    halfClose: () => stream.end(),
    end: () => stream.cancel(),
    pause: () => stream.pause(),
    resume: () => stream.resume(),
  };
}

describe('a unary call', () => {
  it("returns the service's response", async () => {
    const { header } = await put(client, 'a', '1');
    const range = await get(client, 'a');
    expect(range.kvs.map(({ value }) => text(value))).toEqual(['1']);
    expect(range.header?.revision).toBe(header?.revision);
    const txn = await client.call('etcdserverpb.KV/Txn', [TxnRequestSchema, {}], TxnResponseSchema);
    expect(txn.succeeded).toBe(true);
  });

  it.each([
    ['etcdserverpb.KV/Put', PutRequestSchema, 3, 'etcdserver: key is not provided'],
    [
      'etcdserverpb.Lease/LeaseRevoke',
      PutRequestSchema,
      5,
      'etcdserver: requested lease not found',
    ],
  ] as const)("%s fails with etcd's code and message", async (rpc, schema, code, details) => {
    await expect(client.call(rpc, [schema, {}], PutResponseSchema)).rejects.toMatchObject({
      code,
      details,
    });
  });

  it("above the service's size limit is rejected with gRPC's message", async () => {
    const value = new Uint8Array(3 * 1024 * 1024);
    const call = client.call(
      'etcdserverpb.KV/Put',
      [PutRequestSchema, { key: bytes('a'), value }],
      PutResponseSchema,
    );
    await expect(call).rejects.toMatchObject({
      code: 8,
      details: expect.stringContaining('grpc: received message larger than max'),
    });
  });

  it('returns a large range in full, at one revision', {
    tags: 'long',
  }, async () => {
    const reader = new GrpcClient(bridge.address, { 'grpc.max_receive_message_length': -1 });
    const all = { key: bytes('mebibytes/'), rangeEnd: bytes('mebibytes0') };
    const values = Array.from({ length: 24 }, () => randomBytes(1024 * 1024));
    for (const [n, value] of values.entries())
      await client.call(
        'etcdserverpb.KV/Put',
        [PutRequestSchema, { key: bytes(`mebibytes/${String(n).padStart(2, '0')}`), value }],
        PutResponseSchema,
      );
    const { kvs, count, more } = await reader.call(
      'etcdserverpb.KV/Range',
      [RangeRequestSchema, all],
      RangeResponseSchema,
    );
    expect([kvs.length, count, more]).toEqual([24, 24n, false]);
    for (const [n, { value }] of kvs.entries()) expect(values[n]?.equals(value)).toBe(true);
    reader.close();
  });

  it('for a range returns the same result as RangeStream', { tags: 'long' }, async () => {
    for (let n = 0; n < 5; n += 1)
      await put(client, `pages/${n}`, randomBytes(350_000).toString('hex'));
    const range = [
      RangeRequestSchema,
      { key: bytes('pages/'), rangeEnd: bytes('pages0') },
    ] as const;
    const messages: Uint8Array[] = [];
    for await (const message of client.serverStream('etcdserverpb.KV/RangeStream', range))
      messages.push(message as Uint8Array);
    const { rangeResponse } = fromBinary(RangeStreamResponseSchema, Buffer.concat(messages));
    const whole = await client.call('etcdserverpb.KV/Range', range, RangeResponseSchema);
    expect(messages.length).toBeGreaterThan(1);
    const plain = ({ header: _, ...response }: RangeResponse) =>
      toBinary(RangeResponseSchema, response);
    const streamed = Buffer.from(plain(rangeResponse as RangeResponse));
    expect([rangeResponse?.header?.revision, streamed.equals(plain(whole))]).toEqual([
      whole.header?.revision,
      true,
    ]);
  });

  it('to an unknown method is unimplemented', async () => {
    const call = client.call(
      'etcdserverpb.KV/Nothing',
      [RangeRequestSchema, {}],
      RangeResponseSchema,
    );
    await expect(call).rejects.toMatchObject({ code: 12 });
  });

  it('that waits for a lock fails at its deadline, and leaves no key behind', {
    tags: 'long',
  }, async () => {
    const lock = (lease: bigint, deadlineMs?: number) =>
      client.call(
        'v3lockpb.Lock/Lock',
        [LockRequestSchema, { name: bytes('l'), lease }],
        LockResponseSchema,
        deadlineMs,
      );
    const [first, second] = [await grant(60n), await grant(60n)];
    expect(text((await lock(first.ID)).key)).toBe(`l/${first.ID.toString(16)}`);
    await expect(lock(second.ID, 500)).rejects.toMatchObject({ code: 4 });
    await expect
      .poll(async () => {
        const all = { key: bytes('l/'), rangeEnd: bytes('l0') };
        return (
          await client.call('etcdserverpb.KV/Range', [RangeRequestSchema, all], RangeResponseSchema)
        ).count;
      })
      .toBe(1n);
  });
});

describe('a watch stream', () => {
  it('carries many watches, and continues while members crash', async () => {
    const { send, next, end } = openWatchStream(client);
    send({ case: 'createRequest', value: { key: bytes('w/1') } as never });
    send({ case: 'createRequest', value: { key: bytes('w/2') } as never });
    expect(await next()).toMatchObject({ created: true, watchId: 0n });
    expect(await next()).toMatchObject({ created: true, watchId: 1n });
    for (let n = 0; n < 5; n += 1) {
      await fetch(`${server.url}/chaos/abort?place=${1 + (n % 3)}`, { method: 'POST' });
      const key = `w/${1 + (n % 2)}`;
      let acknowledged = false;
      while (!acknowledged)
        acknowledged = await put(client, key, String(n)).then(
          () => true,
          () => false,
        );
      const delivered = (await next()) as WatchResponse;
      expect(delivered.watchId).toBe(BigInt(n % 2));
      expect(text(delivered.events.at(-1)?.kv?.value)).toBe(String(n));
    }
    send({ case: 'cancelRequest', value: { watchId: 1n } as never });
    expect(await next()).toMatchObject({ canceled: true, watchId: 1n });
    end();
  });

  it('that is paused resumes without losing events, however large the backlog', {
    tags: 'long',
  }, async () => {
    const reader = new GrpcClient(bridge.address, { 'grpc.max_receive_message_length': -1 });
    const { send, next, end, pause, resume } = openWatchStream(reader);
    const watches = 8;
    for (let n = 0; n < watches; n += 1)
      send({ case: 'createRequest', value: { key: bytes('large') } as never });
    for (let n = 0; n < watches; n += 1) expect(await next()).toMatchObject({ created: true });
    pause();
    // This is more than gRPC buffers at both ends, and more than the service sends without an
    // acknowledgment.
    const puts = 16;
    for (let n = 0; n < puts; n += 1) await put(client, 'large', String(n).padEnd(1_000_000));
    resume();
    const delivered = Array.from({ length: watches }, (): number[] => []);
    while (delivered.some(({ length }) => length < puts)) {
      const received = await next();
      expect(received).toHaveProperty('events');
      const { watchId, events } = received as WatchResponse;
      for (const { kv } of events) delivered[Number(watchId)]?.push(Number(text(kv?.value)));
    }
    const all = Array.from({ length: puts }, (_, n) => n);
    expect(delivered).toEqual(Array(watches).fill(all));
    end();
    reader.close();
  });

  it('continues after the client half-closes it', async () => {
    const { send, next, halfClose, end } = openWatchStream(client);
    send({ case: 'createRequest', value: { key: bytes('half') } });
    halfClose();
    expect(await next()).toMatchObject({ created: true });
    await put(client, 'half', '1');
    const { events } = (await next()) as WatchResponse;
    expect(text(events[0]?.kv?.value)).toBe('1');
    end();
  });

  it('is served when its client opens and cancels many at once, and so are other clients', {
    tags: 'long',
  }, async () => {
    const own = new GrpcClient(bridge.address);
    type Watch = ReturnType<typeof openWatchStream>;
    const open = async (): Promise<Watch> => {
      const watch = openWatchStream(own);
      watch.send({ case: 'createRequest', value: { key: bytes('many') } as never });
      const first = await watch.next();
      // A busy machine may take seconds to open a socket, and then clients retry.
      if (first && 'details' in first && first.details.endsWith('timed out')) return open();
      expect(first).toMatchObject({ created: true });
      return watch;
    };
    const opening = Promise.all(Array.from({ length: streamsAtOnce }, open));
    await put(client, 'other', '1');
    const watches = await opening;
    const [kept, ...others] = watches as [Watch, ...Watch[]];
    await put(client, 'many', '1');
    const second = await Promise.all(watches.map(({ next }) => next()));
    expect(
      second.filter((item) => !(item && 'events' in item && item.events.length === 1)),
    ).toEqual([]);
    // If these cancellations closed the connection, other pending calls would have an unknown
    // outcome.
    for (const { end } of others) end();
    await put(own, 'many', '2');
    const { events } = (await kept.next()) as WatchResponse;
    expect(text(events[0]?.kv?.value)).toBe('2');
    kept.end();
    own.close();
  });

  it('fails with a status on a malformed request', async () => {
    const stream = client.duplex('etcdserverpb.Watch/Watch');
    const failed = new Promise((resolve) => stream.on('error', resolve));
    stream.on('data', () => {});
    stream.write(new Uint8Array([0x0a, 0xff]));
    expect(await failed).toMatchObject({ code: 13 });
  });
});

describe('keep-alives', () => {
  it('get responses in request order, also for leases that do not exist', async () => {
    const { ID } = await grant(60n);
    const stream = client.duplex('etcdserverpb.Lease/LeaseKeepAlive');
    const requestedIds = Array.from({ length: 300 }, (_, n) => (n % 3 === 0 ? BigInt(n + 5) : ID));
    const ids: bigint[] = [];
    const all = new Promise<void>((resolve) =>
      stream.on('data', (data: Uint8Array) => {
        const response = fromBinary(LeaseKeepAliveResponseSchema, data);
        expect(response.TTL).toBe(response.ID === ID ? 60n : 0n);
        ids.push(response.ID);
        if (ids.length === requestedIds.length) resolve();
      }),
    );
    for (const id of requestedIds)
      stream.write(
        toBinary(LeaseKeepAliveRequestSchema, create(LeaseKeepAliveRequestSchema, { ID: id })),
      );
    await all;
    expect(ids).toEqual(requestedIds);
    const ended = new Promise((resolve) => stream.on('end', resolve));
    stream.end();
    await ended;
  });
});

describe('an observer of an election', () => {
  it('is notified of each leader', async () => {
    const { ID } = await grant(60n);
    const stream = client.serverStream('v3electionpb.Election/Observe', [
      LeaderRequestSchema,
      { name: bytes('e') },
    ]);
    stream.on('error', () => {});
    const first = new Promise<Uint8Array>((resolve) => stream.once('data', resolve));
    await client.call(
      'v3electionpb.Election/Campaign',
      [CampaignRequestSchema, { name: bytes('e'), lease: ID, value: bytes('me') }],
      CampaignResponseSchema,
    );
    expect(text(fromBinary(LeaderResponseSchema, await first).kv?.value)).toBe('me');
    stream.cancel();
  });
});

describe('the bridge', () => {
  it('reports in its health check whether the service is reachable', { tags: 'long' }, async () => {
    const check = (grpcClient: GrpcClient, service = '') =>
      grpcClient.call(
        'grpc.health.v1.Health/Check',
        [HealthCheckRequestSchema, { service }],
        HealthCheckResponseSchema,
      );
    expect((await check(client, 'etcdserverpb.KV')).status).toBe(1);
    await expect(check(client, 'no.Such')).rejects.toMatchObject({ code: 5 });
    const lost = await startBridge('http://127.0.0.1:9');
    const other = new GrpcClient(lost.address);
    expect((await check(other)).status).toBe(2);
    await expect(get(other, 'a')).rejects.toMatchObject({
      code: 14,
      // clientv3 retries a write only if the message is exactly this (see its retry.go).
      details: 'there is no connection available',
    });
    other.close();
    await lost.stop();
  });

  it('serves call metrics and health over HTTP', { tags: 'long' }, async () => {
    const own = await startBridge(server.url, ['--metrics', '127.0.0.1:0']);
    const other = new GrpcClient(own.address);
    await put(other, 'a', '1');
    await expect(put(other, '', '1')).rejects.toMatchObject({ code: 3 });
    await expect.poll(() => own.log()).toMatch(/on port \d+/);
    const url = `http://127.0.0.1:${/on port (\d+)/.exec(own.log())?.[1]}`;
    const metrics = await (await fetch(`${url}/metrics`)).text();
    const labels = 'grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_type="unary"';
    expect(metrics).toContain(`grpc_server_started_total{${labels}} 2`);
    expect(metrics).toContain(`grpc_server_handled_total{${labels},grpc_code="InvalidArgument"} 1`);
    expect(metrics).toContain(`quorate_bridge_open_calls{${labels}} 0`);
    expect(await (await fetch(`${url}/health`)).json()).toMatchObject({ health: 'true' });
    other.close();
    await own.stop();
  });

  it('exits with 0 on SIGTERM while a watch is open', { tags: 'long' }, async () => {
    const own = await startBridge(server.url);
    const watcher = new GrpcClient(own.address);
    const { send, next } = openWatchStream(watcher);
    send({ case: 'createRequest', value: { key: bytes('k') } as never });
    expect(await next()).toMatchObject({ created: true });
    const ended = own.stop();
    expect(await next()).toMatchObject({ code: 14 });
    expect(await ended).toBe(0);
    watcher.close();
  });

  it('reports an invalid option and does not start', { tags: 'long' }, async () => {
    await expect(startBridge(server.url, ['--colour'])).rejects.toThrow(
      /unknown option '--colour'.*--target URL/s,
    );
  });
});

const tls = ['--cert', certPath('server.pem'), '--key', certPath('server.key')];
const mutual = [...tls, '--client-cert-auth', '--trusted-ca', certPath('authority.pem')];

function withCertificate({ address }: Bridge, name: string | null): GrpcClient {
  const pair = name === null ? [] : [certs(`${name}.key`), certs(`${name}.pem`)];
  return new GrpcClient(address, {
    security: credentials.createSsl(certs('authority.pem'), ...pair),
  });
}

describe('over TLS', () => {
  it('serves a client that trusts the CA', { tags: 'long' }, async () => {
    const own = await startBridge(server.url, tls);
    const secure = new GrpcClient(own.address, {
      security: credentials.createSsl(certs('authority.pem')),
    });
    await put(secure, 'tls', '1');
    expect((await get(secure, 'tls')).count).toBe(1n);
    secure.close();
    await own.stop();
  });
});

describe('in front of a deployment with a secret', () => {
  it(
    'a client is the user of its token or certificate, or anonymous, and never the operator',
    { tags: 'long' },
    () =>
      withServer({ members: 1, env: { API_TOKEN: 's3cret' } }, async ({ url }) => {
        const own = await startBridge(url, ['--token', 's3cret']);
        const anonymous = new GrpcClient(own.address);
        await put(anonymous, 'a', '1');
        const add = { name: 'root', password: 'pw' };
        await anonymous.call(
          'etcdserverpb.Auth/UserAdd',
          [AuthUserAddRequestSchema, add],
          AuthUserAddResponseSchema,
        );
        await anonymous.call(
          'etcdserverpb.Auth/UserGrantRole',
          [AuthUserGrantRoleRequestSchema, { user: 'root', role: 'root' }],
          AuthUserGrantRoleResponseSchema,
        );
        await anonymous.call(
          'etcdserverpb.Auth/AuthEnable',
          [AuthEnableRequestSchema, {}],
          AuthEnableResponseSchema,
        );
        await expect(get(anonymous, 'a')).rejects.toMatchObject({
          code: 3,
          details: 'etcdserver: user name is empty',
        });
        const { token } = await anonymous.call(
          'etcdserverpb.Auth/Authenticate',
          [AuthenticateRequestSchema, add],
          AuthenticateResponseSchema,
        );
        const root = new GrpcClient(own.address, { token });
        expect((await get(root, 'a')).count).toBe(1n);
        const without = await startBridge(url);
        const closed = new GrpcClient(without.address, { token });
        await expect(get(closed, 'a')).rejects.toMatchObject({ code: 16 });
        const certified = await startBridge(url, [...mutual, '--token', 's3cret']);
        for (const [name, code] of [
          ['alice', 7],
          ['server', 7],
        ] as const)
          await expect(get(withCertificate(certified, name), 'a')).rejects.toMatchObject({ code });
        await root.call(
          'etcdserverpb.Auth/UserAdd',
          [AuthUserAddRequestSchema, { name: 'alice', options: { noPassword: true } }],
          AuthUserAddResponseSchema,
        );
        await root.call(
          'etcdserverpb.Auth/UserGrantRole',
          [AuthUserGrantRoleRequestSchema, { user: 'alice', role: 'root' }],
          AuthUserGrantRoleResponseSchema,
        );
        const alice = withCertificate(certified, 'alice');
        expect((await get(alice, 'a')).count).toBe(1n);
        expect((await put(alice, 'a', '2')).header?.revision).toBeGreaterThan(2n);
        const { send, next, end } = openWatchStream(alice);
        send({ case: 'createRequest', value: { key: bytes('a') } as never });
        expect(await next()).toMatchObject({ created: true, canceled: false });
        end();
        for (const item of [anonymous, root, closed, alice]) item.close();
        for (const item of [own, without, certified]) await item.stop();
      }),
  );
});
