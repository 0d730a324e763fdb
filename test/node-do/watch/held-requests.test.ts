import { create } from '@bufbuild/protobuf';
import { expect, it, vi } from 'vitest';
import { WatchAskSchema } from '../../../src/common/gen/watch_pb.js';
import { HeldRequests } from '../../../src/node-do/watch/held-requests.ts';
import type { Client } from '../../../src/node-do/watch/watches.ts';

it('holds all watches of the largest session, but not of two', async () => {
  const handler = {
    catchUpWithLeader: async () => true,
    handle: vi.fn(),
    fail: vi.fn(),
    reject: vi.fn(),
  };
  const requests = new HeldRequests(handler);
  const ask = create(WatchAskSchema, { linearizable: true });
  // A session has at most 10,000 watches with 4 MiB of keys, and each request names its caller.
  const resume = (client: Client) =>
    Promise.all(Array.from({ length: 10_000 }, () => requests.submit(client, ask, 600, true)));
  const [first, second] = [{ turn: 1 }, { turn: 2 }] as [Client, Client];
  await Promise.all([resume(first), resume(second)]);
  expect(new Set(handler.reject.mock.calls.map(([client]) => client))).toEqual(new Set([second]));
  expect(handler.handle.mock.calls.filter(([client]) => client === first)).toHaveLength(10_000);
});
