// @module-tag long
/**
 * When a member loses its storage, the others continue without it, and it stays out of the group
 * unless it is rebuilt. Losing the first member is the hardest case, because it created the group
 * and led it.
 */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { expect, it } from 'vitest';
import { Gateway } from '../../support/gateway.ts';
import { membersInSync } from '../../support/members-in-sync.ts';
import { withServer } from '../../support/server.ts';

/** Otherwise the rebuild would race with the checks. */
const env = { REPLACE_AFTER: 'off' };

function wipe(dataDir: string, incarnation: string): void {
  const objects = join(dataDir, 'objects', 'quorate-raft-node');
  for (const file of readdirSync(objects).filter((name) => /^[0-9a-f]{64}\.sqlite$/.test(name))) {
    const database = new DatabaseSync(join(objects, file));
    // Slots without a member have no tables.
    const isMember = database.prepare("SELECT 1 FROM sqlite_master WHERE name = 'raft_identity'");
    const identity = 'SELECT incarnation FROM raft_identity';
    const row = isMember.get() && database.prepare(identity).get();
    database.close();
    if (row?.incarnation !== incarnation) continue;
    for (const suffix of ['', '-wal', '-shm'])
      rmSync(join(objects, file + suffix), { force: true });
    return;
  }
  throw new Error(`no database of ${incarnation}`);
}

it.each([1, 2, 3])('a group serves on without the storage of member %i', async (place) => {
  await withServer({ members: 3, env }, async (server) => {
    const gateway = new Gateway(server.url);
    expect(await gateway.put('a', '1')).toMatchObject({ acknowledged: true });
    const member = (await membersInSync(gateway)).find((candidate) => candidate.place === place);
    await server.kill9();
    wipe(server.dataDir, String(member?.incarnation));
    await server.restart();

    const [kv] = await gateway.all('a');
    expect(kv?.value.toString()).toBe('1');
    expect(await gateway.put('a', '2')).toMatchObject({ acknowledged: true });
    const after = (await gateway.status()).members.find((candidate) => candidate.place === place);
    expect(after?.born ?? false).toBe(false);
    gateway.close();
  });
});

it('a group that has lost two of three databases rejects writes, and is not created anew', async () => {
  await withServer({ members: 3, env }, async (server) => {
    const gateway = new Gateway(server.url);
    expect(await gateway.put('a', '1')).toMatchObject({ acknowledged: true });
    const members = await membersInSync(gateway);
    await server.kill9();
    for (const place of [1, 2])
      wipe(
        server.dataDir,
        String(members.find((candidate) => candidate.place === place)?.incarnation),
      );
    await server.restart();

    expect(await gateway.put('a', '2')).toMatchObject({ acknowledged: false });
    // Serializable reads still work on the remaining member.
    const reply = await gateway.send(
      'POST',
      '/v3/kv/range',
      JSON.stringify({ key: btoa('a'), serializable: true }),
    );
    expect(reply.status).toBe(200);
    expect(reply.text).toContain(btoa('1'));
    gateway.close();
  });
});

it('a group that has lost three of five databases is recovered from one survivor, and the other rejoins', async () => {
  await withServer({ members: 5, env }, async (server) => {
    const gateway = new Gateway(server.url);
    expect(await gateway.put('a', '1')).toMatchObject({ acknowledged: true });
    const members = await membersInSync(gateway);
    await server.kill9();
    for (const { place, incarnation } of members)
      if (place % 2 === 1) wipe(server.dataDir, String(incarnation));
    await server.restart();

    const group = members[0]?.groupId ?? '';
    const recover = async (fields: object) => {
      const reply = await gateway.send('POST', '/v1/recover', JSON.stringify({ group, ...fields }));
      return [reply.status, JSON.parse(reply.text).group];
    };
    const [, successor] = await recover({ place: 2 });
    expect(successor).toMatch(/^[0-9a-f]{16}$/);
    expect(successor).not.toBe(group);
    expect(await recover({ place: 4, successor: 2 })).toEqual([200, successor]);
    const change = await gateway.send('PUT', '/v1/members', '{"voters":[1,2,4]}');
    expect([change.status, change.text]).toEqual([200, '{"voters":[1,2,4],"learners":[]}']);
    expect((await gateway.all('a'))[0]?.value.toString()).toBe('1');
    expect(await gateway.put('a', '2')).toMatchObject({ acknowledged: true });
    gateway.close();
  });
});
