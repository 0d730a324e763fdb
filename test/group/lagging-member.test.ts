/** A member that lags refuses nothing for good. watch-former-leader.test.ts covers a socket's first watch. */
import { beforeEach, expect, it } from 'vitest';
import { Deployment } from '../../bench/wan/deployment.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { groupOf } from '../../src/group/group.ts';
import { acceptSockets, socketOf } from '../sim/client-socket.ts';
import { Acme, europe } from '../sim/fleet-members.ts';

const router = 0;
let acme: Acme;
let revoked: string;

const createToken = async () =>
  (await acme.request('POST', '/t/acme/v1/tokens', { scope: 'read' }))?.json;

beforeEach(acceptSockets);
beforeEach(async () => {
  acme = await Acme.create({ regions: europe });
  const { id, token } = await createToken();
  revoked = token;
  await acme.request('DELETE', `/t/acme/v1/tokens/${id}`);
  await acme.request('PUT', '/t/acme/v1/kv/k', 1);
  await acme.pass(5_000);
});

/** Sends a request through a router that takes this member for the leader. */
function sendTo(slot: number, path: string, token = 'secret', more = {}): Promise<Response> {
  const cached = groupOf('acme' as TenantId);
  cached.hint &&= { ...cached.hint, slot };
  const headers = { authorization: `Bearer ${token}`, ...more };
  return acme.fleet.stream(new Request(`http://localhost/t/acme/v1/${path}`, { headers }));
}

const read = async (slot: number, token: string) =>
  (await acme.fleet.world.settle(sendTo(slot, 'kv/k?consistency=serializable', token))).status;

function delayEntriesTo(slot: number, ms: number): void {
  acme.fleet.latencyMs = (from, to) => (from !== router && to === slot ? ms : 1);
}

/** Returns a function that shows what the watch has received. */
async function watchAt(slot: number, token?: string): Promise<() => string> {
  const { body } = await acme.fleet.world.settle(sendTo(slot, 'watch?key=later', token));
  let text = '';
  const write = (chunk: Uint8Array) => {
    text += new TextDecoder().decode(chunk);
  };
  void body?.pipeTo(new WritableStream({ write }));
  return () => text;
}

it.each([
  ['a follower', 2],
  ['a leader that does not know of its successor', 1],
])('%s does not refuse a serializable read with a new token', async (_, slot) => {
  acme.group.drop = ({ from, to }) => [from, to].includes(slot);
  await acme.request('GET', '/t/acme/v1/kv/k');
  const { token } = await createToken();
  acme.group.drop = ({ from, to }) => from !== router && [from, to].includes(slot);
  expect([await read(slot, token), await read(slot, revoked)]).toEqual([200, 401]);
});

it('without a quorum, a valid token reads and watches, and a refusal is retryable', async () => {
  const { token } = await createToken();
  await acme.pass(1_000);
  acme.group.drop = ({ from }) => from !== router;
  expect((await acme.fleet.world.settle(sendTo(2, 'watch?key=k', token))).status).toBe(200);
  expect(await read(2, revoked)).toBeGreaterThanOrEqual(503);
  expect(await read(2, token)).toBe(200);
});

it.each([
  'kv/k?consistency=serializable',
  'kv/k?consistency=serializable&via=nearest',
  'watch?key=k',
])(
  'a replica accepts a new token, and its refusals share their calls to the leader: %s',
  async (path) => {
    const deployment = new Deployment(1);
    const { world } = deployment;
    await deployment.configure('far', { replicas: ['apac'] });
    await deployment.operate('PUT', '/t/far/v1/kv/k', {});
    const asia = deployment.newRouter('apac');
    const send = async (token: string) =>
      (await asia.fetch(`/t/far/v1/${path}`, { headers: { authorization: `Bearer ${token}` } }))
        .status;
    const create = () => deployment.operate('POST', '/t/far/v1/tokens', { scope: 'read' });
    const old = await create();
    await deployment.operate('DELETE', `/t/far/v1/tokens/${old.id}`);
    for (let n = 0; n < 3; n += 1) await world.settle(send(old.token));
    const { traffic } = deployment.group('far');
    const before = traffic.length;
    const refusals = await world.settle(Promise.all(Array(30).fill(old.token).map(send)));
    expect(new Set(refusals)).toEqual(new Set([401]));
    expect(traffic.slice(before).filter(({ to }) => to === 1).length).toBeLessThan(5);
    expect(await world.settle(send((await create()).token))).toBe(200);
  },
);

/** Returns a function that starts etcd watches on one socket at this member, and resolves to their responses. */
async function etcdWatchesAt(slot: number, token: string) {
  const opening = sendTo(slot, '../v3/watch', token, { upgrade: 'websocket' });
  const socket = socketOf(await acme.fleet.world.settle(opening));
  return async (...keys: string[]) => {
    for (const key of keys) socket?.send(JSON.stringify({ create_request: { key: btoa(key) } }));
    await acme.pass(6_000);
    const results = socket?.received.splice(0).map((text) => JSON.parse(String(text)).result);
    return results
      ?.filter(({ created }) => created)
      .map(({ cancel_reason }) => cancel_reason ?? 'ok');
  };
}

it('a further watch is refused by a member that has caught up, and never blocks the valid ones', async () => {
  const limits = { scope: 'read', prefixes: ['ok'] };
  const { token } = (await acme.request('POST', '/t/acme/v1/tokens', limits))?.json ?? {};
  const watch = await etcdWatchesAt(2, token);
  expect(await watch('ok')).toEqual(['ok']);
  acme.group.drop = ({ from, to }) => from !== router && [from, to].includes(2);
  expect(await watch('other', 'ok')).toEqual([expect.stringContaining('permission denied'), 'ok']);
  for (const slot of [2, 3]) {
    acme.down.add(slot);
    acme.group.stop(slot, 'lost');
  }
  await acme.pass(5_000);
  expect(await watch('other', 'ok')).toEqual([expect.stringContaining('Unavailable'), 'ok']);
});

it('a suspension that was lifted before a watch began does not end it', async () => {
  delayEntriesTo(2, 800);
  await acme.request('PATCH', '/admin/tenants/acme', { state: 'suspended' });
  await acme.pass(300);
  await acme.request('PATCH', '/admin/tenants/acme', { state: 'active' });
  const received = await watchAt(2);
  await acme.pass(5_000);
  await acme.request('PUT', '/t/acme/v1/kv/later', 1);
  await acme.pass(5_000);
  expect(received()).toContain('"key":"later"');
});

it('a revocation ends a watch at a follower, before any later event', async () => {
  const { id, token } = await createToken();
  const received = await watchAt(2, token);
  await acme.request('DELETE', `/t/acme/v1/tokens/${id}`);
  await acme.request('PUT', '/t/acme/v1/kv/later', 1);
  await acme.pass(1_000);
  expect(received()).toContain('denied');
  expect(received()).not.toContain('later');
});
