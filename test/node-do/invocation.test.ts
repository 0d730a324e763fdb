import { expect, it, vi } from 'vitest';
import { Invocation } from '../../src/node-do/peers/invocation.ts';

it('an open call that comes back does not continue a deep chain', async () => {
  const invocation = new Invocation(() => {});
  const response = Promise.withResolvers<void>();
  invocation.begin(0);
  const first = invocation.run('internal', () => response.promise);
  // The deep event arrives before the output gate opens, so the call claims depth 1 and has depth 7.
  invocation.begin(6);
  invocation.begin(1);
  const send = vi.fn(async () => {});
  const second = invocation.run('internal', send);
  expect([send.mock.calls, invocation.needsAlarm]).toEqual([[], true]);
  invocation.begin(0);
  await second;
  expect(send.mock.calls).toEqual([[1]]);
  response.resolve();
  await first;
});

it('any shallow event ends the wait if no call is open', async () => {
  const invocation = new Invocation(() => {});
  invocation.begin(6);
  const call = invocation.run('internal', async (depth) => depth);
  invocation.begin(1);
  expect(await call).toBe(2);
});
