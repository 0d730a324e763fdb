/**
 * A call that has timed out leaves the queue late, when another call with the same lease already
 * uses its position.
 */

import { beforeEach, expect, test } from 'vitest';
import { grant } from '../../kv/support.ts';
import { createRouter } from '../../support/router.ts';
import { delay } from '../support/members.ts';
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
  const response = await app.fetch(new Request(`http://x/v3/${path}`, init), group.env);
  return response.status;
}
const lock = (lease: bigint, timeout = '400m') =>
  post('lock/lock', { name: b64('l'), lease: String(lease) }, { 'grpc-timeout': timeout });

test('a timed-out call does not release the lock that its retry holds', async () => {
  expect(await lock(0xan)).toBe(200);
  const first = lock(0xbn, '50m');
  await delay(30);
  // The leader is overloaded, or briefly missing, when the first call tries to leave.
  group.busyWith = 'command';
  await delay(40);
  group.busyWith = undefined;
  // The client has timed out too, and retries with the same lease, as src/router/locks/README.md
  // describes.
  const second = lock(0xbn, '5S');
  await delay(10);
  await post('lock/unlock', { key: b64('l/a') });
  expect(await second).toBe(200);
  await first;
  // The lock is still held.
  expect(await lock(0xcn)).toBe(504);
});
