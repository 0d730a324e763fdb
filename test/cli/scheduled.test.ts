// @module-tag long
/** `quorate scheduled`, against the real router and members. */
import { once } from 'node:events';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import { expect, onTestFinished, test } from 'vitest';
import { Application, send } from '../control/calls.ts';
import { captureLog, create, open, put } from '../control/recovery.ts';
import { hour, minute } from '../sim/disaster.ts';
import { serveFleet } from '../support/served-fleet.ts';

captureLog();

async function commandsOf(site: Application) {
  const flags = ['--server', await serveFleet(site), '--token', 'secret', '--timeout', '1m'];
  const thread = new Worker(join(import.meta.dirname, 'command-thread.ts'), { execArgv: [] });
  onTestFinished(async () => void (await thread.terminate()));
  return async (words: string): Promise<{ code: number; out: string; err: string }> => {
    thread.postMessage([...words.split(' '), ...flags]);
    return (await once(thread, 'message'))[0];
  };
}

test('lists, retries and cancels calls', async () => {
  const site = new Application();
  site.failure = 'gone\n\u001b[2J';
  for (const id of ['a', 'b', 'c']) await site.schedule('default', id, '1s');
  await site.schedule('default', 'later');
  await site.world.pass(minute);
  const quorate = await commandsOf(site);
  const { out } = await quorate('scheduled list --failed');
  expect(out.split('\n')).toHaveLength(4);
  expect(out).toMatch(/^send +a +task +failed +- +1 +\{"to":"ann"\} +".*gone\\n\\u001b\[2J"$/m);
  expect((await quorate('scheduled list --failing')).out).toBe(out);
  expect(JSON.parse((await quorate('scheduled --function mark --json')).out)).toMatchObject({
    calls: [{ id: 'later', state: 'waiting' }],
    held: 'none',
  });

  site.failure = '';
  for (const [words, code] of [
    ['retry send a', 0],
    ['retry send later', 1],
    ['cancel send b', 0],
    ['cancel send b', 1],
    ['retry send', 2],
    ['retry send c --failed', 2],
    ['resume', 0],
    ['resume --all --tenant acme', 2],
  ] as const)
    expect([words, (await quorate(`scheduled ${words}`)).code]).toEqual([words, code]);
  expect((await quorate('scheduled retry --failed --json')).out).toBe('{"retried":1}');
  await site.world.pass(minute);
  expect(site.sent).toEqual(['default a', 'default c']);
});

test('lists all pages, and shortens long inputs', async () => {
  const site = new Application();
  for (const batch of ['a', 'b', 'c'])
    await site.withStore('default', (db) =>
      db.transaction((tx) => {
        for (let n = 0; n < 70; n++)
          tx.schedule(send, { to: 'x'.repeat(99) }, { id: batch + n, after: '1h' });
      }),
    );
  const { out } = await (await commandsOf(site))('scheduled list');
  expect(out.match(/x…$/gm)).toHaveLength(210);
});

test('a recovery names the command that releases all tasks, which leaves clones held', async () => {
  const lost = new Application(open);
  await create(lost, 'acme');
  for (const name of ['default', 'implicit']) await put(lost, name, name);
  for (const name of ['acme', 'default', 'implicit']) await lost.schedule(name);
  await lost.must('POST', '/admin/tenants/acme/clone', { as: 'copy' });
  await lost.backUp();
  const site = new Application(open, lost);
  await site.restore();
  const quorate = await commandsOf(site);
  const restored = await quorate('tenants restore --all --json');
  expect(JSON.parse(restored.out)).toMatchObject({ holding_tasks: 3 });
  expect(restored.err).toMatch(/tasks of 3 tenants are held.*quorate scheduled resume --all$/m);
  expect((await quorate('scheduled list')).err).toContain('tasks are held');

  const { code, out } = await quorate('scheduled resume --all');
  expect([code, ...out.split('\n').map((line) => line.split(/ +/, 2).join(' '))]).toEqual([
    0,
    'name result',
    'acme resumed',
    'copy skipped',
    'default resumed',
    'implicit resumed',
  ]);
  await site.world.pass(6 * hour);
  expect(site.sent.sort()).toEqual(['acme a', 'default a', 'implicit a']);
  expect((await quorate('scheduled resume --tenant copy --json')).out).toBe('{"changed":true}');
});
