// @module-tag long
/**
 * Which clients a gRPC bridge with TLS and --trusted-ca accepts, and which errors the others get.
 */

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingHttpHeaders } from 'node:http';
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls';
import { credentials } from '@grpc/grpc-js';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { splitAddress } from '../../../etcd/node/bridge/listener/address.ts';
import { RangeRequestSchema, RangeResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { type Bridge, GrpcClient, startBridge } from '../../support/bridge.ts';
import { certPath } from '../../support/cert-path.ts';
import { clientPreface, flags, grpcHeaders, http2Frame } from '../../support/http2-frames.ts';
import { openSocket } from '../../support/raw-grpc.ts';
import { emptyMessage, type StubService, startStubService } from '../../support/stub-service.ts';

const fileOf = (name: string) => readFileSync(certPath(name));
const authority = fileOf('authority.pem');
const tls = [
  ...['--cert', certPath('server.pem'), '--key', certPath('server.key')],
  ...['--trusted-ca', certPath('authority.pem')],
];
const connectionsMax = 8;

let target: StubService;
let bridge: Bridge;
let requestCount = 0;
let headers: IncomingHttpHeaders = {};

beforeAll(async () => {
  target = await startStubService();
  target.handler = (response, request, body) => {
    requestCount += 1;
    headers = request.headers;
    emptyMessage(response, request, body);
  };
  bridge = await startBridge(target.url, [
    ...[...tls, '--client-cert-auth'],
    ...['--max-connections', String(connectionsMax)],
  ]);
});

afterAll(async () => {
  await bridge.stop();
  await target.stop();
});

const pairOf = (name: string) => ({ key: fileOf(`${name}.key`), cert: fileOf(`${name}.pem`) });

function clientOf(name: string | null, address = bridge.address): GrpcClient {
  const pair = name === null ? null : pairOf(name);
  const security = credentials.createSsl(authority, pair?.key, pair?.cert);
  return new GrpcClient(address, { security });
}

const get = (grpcClient: GrpcClient) =>
  grpcClient.call('etcdserverpb.KV/Range', [RangeRequestSchema, {}], RangeResponseSchema);

async function expectServed(): Promise<void> {
  const client = clientOf('alice');
  expect((await get(client)).count).toBe(0n);
  client.close();
}

it.each([
  [['http/1.1', 'h2'], 'http/1.1'],
  [['h2', 'http/1.1'], 'h2'],
  [['grpc-exp', 'h2'], 'h2'],
])('a client that offers %j gets %s', async (ALPNProtocols, expected) => {
  const pair = { cert: fileOf('alice.pem'), key: fileOf('alice.key') };
  const socket = connect({
    ...splitAddress(bridge.address),
    ca: authority,
    ...pair,
    ALPNProtocols,
  });
  await once(socket, 'secureConnect');
  const { alpnProtocol } = socket;
  socket.destroy();
  expect(alpnProtocol).toBe(expected);
});

/** Sends a call right after the handshake, and returns the bytes and TLS sessions received. */
function sendRawCall(options: ConnectionOptions): Promise<{ heard: string; sessions: Buffer[] }> {
  const sessions: Buffer[] = [];
  let heard = '';
  return new Promise((resolve) => {
    const at = { ...splitAddress(bridge.address), ca: authority, ALPNProtocols: ['h2'] };
    const socket: TLSSocket = connect({ ...at, ...options }, () => {
      const payload = grpcHeaders('etcdserverpb.KV/Range');
      const call = http2Frame('headers', { stream: 1, flag: flags.endHeaders, payload });
      const message = http2Frame('data', {
        stream: 1,
        flag: flags.endStream,
        payload: Buffer.alloc(5),
      });
      socket.write(Buffer.concat([clientPreface, call, message]));
    });
    socket.on('session', (session: Buffer) => sessions.push(session));
    socket.on('data', (data: Buffer) => {
      heard += data.toString('latin1');
    });
    socket.on('error', () => {});
    socket.on('close', () => resolve({ heard, sessions }));
  });
}

describe('a client', () => {
  it('with a certificate signed by the CA is served', async () => {
    await expectServed();
    expect(headers['quorate-client-url']).toBe(`https://${bridge.address}`);
  });

  const refused = [
    ['expired', 'CERT_HAS_EXPIRED'],
    ['future', 'CERT_NOT_YET_VALID'],
    ['mallory', 'UNABLE_TO_GET_ISSUER_CERT_LOCALLY'],
    [null, 'no certificate was presented'],
  ] as const;

  it.each(refused)('with the certificate "%s" is rejected with a reason', async (name, reason) => {
    const before = requestCount;
    const client = clientOf(name);
    const details = `quorate bridge: client certificate rejected: ${reason}`;
    await expect(get(client)).rejects.toMatchObject({ code: 7, details });
    client.close();
    const pair = name === null ? {} : pairOf(name);
    const expectedMessage = `quorate bridge: client certificate rejected: ${reason}`;
    expect((await sendRawCall(pair)).heard).toContain(expectedMessage);
    const http1 = await sendRawCall({ ...pair, ALPNProtocols: ['http/1.1'] });
    expect(http1.heard).toMatch(new RegExp(`^HTTP/1.1 403 .*${expectedMessage}`, 's'));
    expect(requestCount).toBe(before);
    const subject = name === null ? '' : ' (CN=alice)';
    await expect
      .poll(bridge.log)
      .toContain(`refused a connection from 127.0.0.1: ${reason}${subject}`);
  });

  it('without a certificate is also rejected when it resumes a TLS session', async () => {
    const { sessions } = await sendRawCall({});
    for (const maxVersion of ['TLSv1.3', 'TLSv1.2'] as const)
      for (const session of [...sessions, ...(await sendRawCall({ maxVersion })).sessions])
        expect((await sendRawCall({ session, maxVersion })).heard).toContain(
          'no certificate was presented',
        );
  });

  it('that expects another host name fails without affecting others', async () => {
    const security = credentials.createSsl(authority, ...Object.values(pairOf('alice')));
    const client = new GrpcClient(bridge.address, { security, expectedHost: 'elsewhere' });
    await expect(get(client)).rejects.toMatchObject({ code: 14 });
    client.close();
    await expectServed();
  });

  it('without TLS is disconnected', async () => {
    const socket = openSocket(bridge.address);
    const closed = new Promise((resolve) => socket.on('close', resolve));
    socket.resume();
    socket.write(clientPreface);
    await closed;
    await expect
      .poll(bridge.log)
      .toContain('refused a connection from 127.0.0.1: wrong version number');
    await expectServed();
  });
});

it('without --client-cert-auth a certificate is still required, but identifies no user, as in etcd', async () => {
  const users: unknown[] = [];
  for (const more of [[], ['--client-cert-auth']]) {
    const own = await startBridge(target.url, [...tls, ...more, '--token', 's3cret']);
    const [alice, nobody] = [clientOf('alice', own.address), clientOf(null, own.address)];
    await get(alice);
    users.push(headers['quorate-user']);
    await expect(get(nobody)).rejects.toMatchObject({ code: 7 });
    for (const client of [alice, nobody]) client.close();
    await own.stop();
  }
  expect(users).toEqual([undefined, 'alice']);
});

it('connections above the limit are closed until others disconnect', async () => {
  const open = Array.from({ length: 2 * connectionsMax }, () => openSocket(bridge.address));
  let closedCount = 0;
  for (const socket of open)
    socket.resume().on('close', () => {
      closedCount += 1;
    });
  await expect.poll(() => closedCount).toBeGreaterThanOrEqual(connectionsMax);
  await expect
    .poll(bridge.log)
    .toContain(`refused a connection from 127.0.0.1: the limit of ${connectionsMax} connections`);
  for (const socket of open) socket.destroy();
  await expect.poll(() => get(clientOf('alice')).then(String, String)).toBe('[object Object]');
});
