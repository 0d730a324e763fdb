/** An API token that expires while its socket is open starts no further watch. */
import { beforeEach, expect, test } from 'vitest';
import { acceptSockets } from '../sim/client-socket.ts';
import { Connection, connectionKinds } from '../sim/connections.ts';
import { Bucket, Deployment } from '../sim/disaster.ts';

beforeEach(acceptSockets);

async function watchUntilExpiry(name: 'watch socket' | 'etcd watch socket', hasTicket = false) {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '' });
  const { token } = await site.must('POST', '/v1/tokens', { name: 'a', scope: 'read', ttl: '5s' });
  const issued = await site.world.settle(
    site.request('POST', '/v1/tickets', { scope: 'watch' }, token),
  );
  const kind = connectionKinds[name];
  const connection = new Connection(
    hasTicket ? { ...kind, path: `${kind.path}?ticket=${issued?.json.ticket}` } : kind,
    '',
    hasTicket ? {} : { authorization: `Bearer ${token}` },
    (request) => site.stream(request),
  );
  await site.world.settle(connection.opened);
  connection.use();
  await site.world.pass(6_000);
  /** Returns how many watches report a write. */
  const countWatches = async () => {
    await site.world.pass(500);
    const before = connection.text.length;
    await site.must('PUT', '/v1/kv/a', 1);
    await site.world.pass(8_000);
    return connection.text.slice(before).split('"events"').length - 1;
  };
  return { site, connection, countWatches };
}

test.each([false, true])('a new watch closes a /v1 socket (ticket: %s)', async (hasTicket) => {
  const { connection, countWatches } = await watchUntilExpiry('watch socket', hasTicket);
  expect(await countWatches()).toBe(1);
  connection.use();
  expect(await countWatches()).toBe(0);
  expect(connection.text).toContain('the token has expired');
  expect(connection.socket?.isOpen).toBe(false);
});

test("a page's request for the revision is canceled, and its running watch continues", async () => {
  const { connection, countWatches } = await watchUntilExpiry('watch socket');
  connection.socket?.send(JSON.stringify({ op: 'watch', id: 'kv.revision.7', key: 'a' }));
  expect(await countWatches()).toBe(1);
  expect(connection.text).toContain('{"op":"canceled","id":"kv.revision.7"}');
  connection.close();
});

test('a new etcd watch is denied, and a running one survives the loss of its member', async () => {
  const { site, connection, countWatches } = await watchUntilExpiry('etcd watch socket');
  connection.use();
  expect(await countWatches()).toBe(1);
  expect(connection.text).toContain('invalid auth token');
  for (const slot of [1, 2, 3]) site.group('default').stop(slot, 'crash');
  expect(await countWatches()).toBe(1);
  connection.close();
});
