// @module-tag long
/** How the service identifies the clients of a gRPC bridge. */
import { create, toBinary } from '@bufbuild/protobuf';
import { afterAll, beforeAll, expect, it } from 'vitest';
import {
  HashKVRequestSchema,
  HashKVResponseSchema,
  StatusRequestSchema,
  StatusResponseSchema,
} from '../../../src/common/gen/maintenance_pb.js';
import {
  AuthenticateRequestSchema,
  AuthenticateResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { type Bridge, GrpcClient, startBridge } from '../../support/bridge.ts';
import { openSession, rawCall } from '../../support/raw-grpc.ts';
import { type Server, startServer } from '../../support/server.ts';

let server: Server;
const bridges: Bridge[] = [];

beforeAll(async () => {
  server = await startServer({ members: 1, env: { API_TOKEN: 's3cret' } });
  const post = async (path: string, body: object) => {
    const headers = { authorization: 'Bearer s3cret' };
    const init = { method: 'POST', headers, body: JSON.stringify(body) };
    expect((await fetch(`${server.url}/v3/auth/${path}`, init)).status).toBe(200);
  };
  await post('user/add', { name: 'root', password: 'right' });
  await post('user/grant', { user: 'root', role: 'root' });
  await post('enable', {});
});

afterAll(async () => {
  for (const bridge of bridges) await bridge.stop();
  await server.stop();
});

async function logIn(bridge: Bridge, password: string, from = '127.0.0.1') {
  const session = openSession(bridge.address, from);
  const init = { name: 'root', password };
  const request = toBinary(AuthenticateRequestSchema, create(AuthenticateRequestSchema, init));
  const { code, details } = await rawCall(session, 'etcdserverpb.Auth/Authenticate', request);
  session.close();
  return { code, details };
}

async function start(): Promise<Bridge> {
  const bridge = await startBridge(server.url, ['--token', 's3cret']);
  bridges.push(bridge);
  return bridge;
}

it('logins with the correct password are never rate-limited', async () => {
  const bridge = await start();
  for (const count of [200, 200]) {
    const logins = Array.from({ length: count }, () => logIn(bridge, 'right'));
    const refused = (await Promise.all(logins)).filter(({ code }) => code !== 0);
    expect(refused).toEqual([]);
  }
});

it("behind a bridge with the secret, one client's wrong passwords do not rate-limit another client", {
  tags: 'linux',
}, async () => {
  const bridge = await start();
  // Repeating the same password would not count as a guess.
  let guesses = 0;
  const guess = () => logIn(bridge, `wrong ${guesses++}`);
  const refusal = {
    code: 14,
    details: 'login is temporarily unavailable: etcdserver: too many requests',
  };
  await expect.poll(guess, { interval: 0 }).toEqual(refusal);
  const other = await logIn(bridge, 'wrong', '127.0.0.2');
  expect(other.details).toContain('authentication failed');
});

it('responses have the fields that etcdctl 3.6 prints: storage version, quota and hash revision', async () => {
  const bridge = await start();
  const login = { name: 'root', password: 'right' };
  const anonymous = new GrpcClient(bridge.address);
  const { token } = await anonymous.call(
    'etcdserverpb.Auth/Authenticate',
    [AuthenticateRequestSchema, login],
    AuthenticateResponseSchema,
  );
  const client = new GrpcClient(bridge.address, { token });
  const maintenance = 'etcdserverpb.Maintenance';
  const status = [StatusRequestSchema, {}] as const;
  expect(await client.call(`${maintenance}/Status`, status, StatusResponseSchema)).toMatchObject({
    storageVersion: '3.7.0',
    downgradeInfo: { enabled: false },
    dbSizeQuota: BigInt(2 * 1024 ** 3),
  });
  const hash = [HashKVRequestSchema, { revision: 1n }] as const;
  const { hashRevision } = await client.call(`${maintenance}/HashKV`, hash, HashKVResponseSchema);
  expect(hashRevision).toBe(1n);
  for (const grpcClient of [anonymous, client]) grpcClient.close();
});
