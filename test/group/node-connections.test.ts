/** How many connections a router opens to a node that is short of files. */

import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { recordSpareFiles, spareFiles } from '../../self-hosted/common/spare-files.ts';
import { isCutOff } from '../../self-hosted/worker/routing/cut-off.ts';
import {
  connectionsToNode,
  localWatchSlot,
} from '../../self-hosted/worker/routing/node-connections.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { NoFiles } from '../../src/common/protocol/not-sent.ts';
import type { GroupEnv } from '../../src/group/env.ts';
import { groupOf } from '../../src/group/group.ts';
import { platformFault } from '../../src/group/platform-errors.ts';
import { beginIsolate } from '../support/isolate.ts';
import { routing } from '../support/routing.ts';

const tenant = 'default' as TenantId;
const nodes = [1, 2, 3].map((number) => ({ number, name: `n${number}`, url: '' }));
const ring = nodes.map(({ number }) => ({ node: number, since: 1 }));
const hang = vi.fn(() => new Promise<Response>(() => {}));
const env = {
  routing,
  NODES: JSON.stringify({ version: 1, next: 4, ring, nodes }),
  NODE: '1',
  NETWORK: { fetch: hang },
} as unknown as GroupEnv;

const burst = (isWatch: boolean, call: () => Promise<Response> = hang) =>
  Array.from({ length: 200 }, () =>
    connectionsToNode(2)
      .use(env, isWatch, call)
      .catch((error) => error),
  );

beforeEach(() => {
  vi.useFakeTimers();
  beginIsolate();
  hang.mockClear();
});
afterEach(() => vi.useRealTimers());

it.each([
  ['plenty of files', null, 0, 200],
  ['some files', '600', 0, 50],
  ['an outdated report', '600', 5_000, 8],
  ['no spare files', '0', 0, 8],
])('limits the calls to a node with %s', (_, report, ageMs, calls) => {
  recordSpareFiles(2, report);
  vi.advanceTimersByTime(ageMs);
  burst(false);
  expect(hang).toHaveBeenCalledTimes(calls);
});

it("a burst to one node gets this node's whole share, and leaves the other node its own", () => {
  spareFiles().own = 300;
  for (const node of [2, 3]) recordSpareFiles(node, '900');
  burst(true);
  expect(hang).toHaveBeenCalledTimes(50);
  expect(connectionsToNode(3).hasSpare(env)).toBe(true);
});

it('a call that gets no room is refused as unsent, and its node is not suspected', async () => {
  spareFiles().own = 0;
  const last = burst(false).at(-1);
  await vi.advanceTimersByTimeAsync(1_500);
  expect(platformFault(await last)).toMatchObject({ maybeDelivered: false, isUnreachable: false });
});

it('watches that would use up the files of the leader move to the local member', async () => {
  groupOf(tenant).hint = { slot: 2, term: 1n, suspect: false, slots: [1, 2, 3] };
  recordSpareFiles(2, '600');
  expect(localWatchSlot(env, tenant)).toBeNull();
  const results = await Promise.all(burst(true, async () => new Response()));
  expect(results.filter((result) => result instanceof NoFiles)).toHaveLength(150);
  expect(localWatchSlot(env, tenant)).toBe(1);
});

it('slow requests do not each probe the other nodes', async () => {
  spareFiles().own = 0;
  const checks = Array.from({ length: 200 }, () => isCutOff(env, tenant));
  expect(await checks.at(-1)).toBe(false);
  expect(hang).toHaveBeenCalledTimes(16);
});
