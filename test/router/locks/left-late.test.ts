/** A call that has given up leaves the queue late, when another call with the same lease holds that place. */
import { beforeEach, expect, test } from 'vitest';
import { createRouter } from '../../../src/router/app.ts';
import { grant } from '../../kv/support.ts';
import { passing } from '../support/members.ts';
import { Group } from '../watch/group.ts';

const app = createRouter();
let group: Group;
beforeEach(async () => {
  group = new Group();
  await group.apply(grant(0xan, 60n), grant(0xbn, 60n), grant(0xcn, 60n));
});
const b64 = (text: string) => Buffer.from(text).toString('base64');
async function post(path: string, body: unknown, headers: Record<string, string> = {}) {
  const init = { method: 'POST', body: JSON.stringify(body), headers };
  const answer = await app.fetch(new Request(`http://x/v3/${path}`, init), group.env);
  return answer.status;
}
const lock = (lease: bigint, timeout = '400m') =>
  post('lock/lock', { name: b64('l'), lease: String(lease) }, { 'grpc-timeout': timeout });

test('the second call holds until its client gives the lock up', async () => {
  expect(await lock(0xan)).toBe(200);
  const first = lock(0xbn, '50m');
  await passing(30);
  // The leader has too much to do, or there is none for a moment, when the first call leaves.
  group.busyWith = 'command';
  await passing(40);
  group.busyWith = undefined;
  // Its client's time was over too, and it tries again with its lease, as docs/decisions/leases.md has it.
  const second = lock(0xbn, '5S');
  await passing(10);
  await post('lock/unlock', { key: b64('l/a') });
  expect(await second).toBe(200);
  await first;
  // Nobody has given it up.
  expect(await lock(0xcn)).toBe(504);
});
