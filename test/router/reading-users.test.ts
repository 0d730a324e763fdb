/** An etcd user who may only read has the same limits as an API token with the scope `read`. */
import { beforeEach, expect, test } from 'vitest';
import { acceptSockets } from '../sim/client-socket.ts';
import { Connection, connectionKinds } from '../sim/connections.ts';
import { Bucket, Deployment } from '../sim/disaster.ts';

beforeEach(acceptSockets);

async function logIn(permType: 'READ' | 'READWRITE') {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', MEMBERS: '1' });
  const auth = (path: string, body = {}) => site.must('POST', `/v3/auth/${path}`, body);
  for (const name of ['root', 'ann']) {
    await auth('user/add', { name, password: 'p' });
    await auth('role/add', { name });
    await auth('user/grant', { user: name, role: name });
  }
  await auth('role/grant', { name: 'ann', perm: { permType, key: btoa('a') } });
  await auth('enable');
  const { token } = await auth('authenticate', { name: 'ann', password: 'p' });
  return { site, headers: { authorization: 'Bearer secret', 'grpc-metadata-token': token } };
}

test.each([
  ['READ', 'second'],
  ['READWRITE', 'first'],
] as const)('only a writer stores the response to a read: %s', async (permType, repeated) => {
  const { site, headers } = await logIn(permType);
  async function readAfter(value: string) {
    await site.must('PUT', '/v1/kv/a', value);
    const body = '{"then":[{"type":"get","key":"a"}]}';
    const init = { method: 'POST', headers: { ...headers, 'idempotency-key': 'k' }, body };
    const response = site.stream(new Request('http://kv/v1/txn', init));
    return site.world.settle(response.then((ready) => ready.text()));
  }
  await readAfter('first');
  expect(await readAfter('second')).toContain(repeated);
});

test('an expired login starts no further watch on a /v1 socket', async () => {
  const { site, headers } = await logIn('READ');
  await site.world.pass(3_590_000);
  const kind = connectionKinds['watch socket'];
  const connection = new Connection(kind, '', headers, (request) => site.stream(request));
  await site.world.settle(connection.opened);
  for (const ms of [15_000, 1_000]) {
    connection.use();
    await site.world.pass(ms);
  }
  expect(connection.text.match(/"created"|the token has expired/g)).toEqual([
    '"created"',
    'the token has expired',
  ]);
});
