/** Which members a node wakes when it is short of files. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { databaseRoom } from '../../self-hosted/common/database-room.ts';
import { stubOf } from '../../self-hosted/worker/stubs.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { NoFiles } from '../../src/common/protocol/not-sent.ts';
import { beginIsolate } from '../support/isolate.ts';

/** Slot 1 calls the other founding slots. */
const get = (name: string) => ({
  async fetch() {
    databaseRoom().noteCall(name);
    await new Promise((resolve) => setTimeout(resolve, 50));
    const [tenant = '', slot] = name.split('/');
    if (slot === '1') await Promise.all([2, 3, 4, 5].map((peer) => call(tenant, peer)));
    return new Response();
  },
});
const env = { RAFT_NODE: { get, idFromName: String } } as never;
const call = (tenant: string, slot = 1): Promise<Response> =>
  stubOf(env, tenant as TenantId, slot, null, slot === 1).fetch('http://member');
const report = (free: number, evictsIdle = true, countedAt = Date.now()) =>
  databaseRoom().record({ spare: 0, free, margin: 40, countedAt, evictsIdle });

async function served(...tenants: string[]): Promise<string[]> {
  const refused = (error: unknown) => {
    expect(error).toBeInstanceOf(NoFiles);
    return [];
  };
  const calls = tenants.map((tenant) => call(tenant).then(() => tenant, refused));
  await vi.advanceTimersByTimeAsync(1_500);
  return (await Promise.all(calls)).flat();
}

beforeEach(() => {
  vi.useFakeTimers();
  beginIsolate();
});
afterEach(() => void vi.useRealTimers());

it('a burst wakes the whole groups that fit, and the default tenant may use the margin', async () => {
  report(70);
  expect(await served(...'abcdefgh')).toEqual(['a', 'b']);
  expect(await served('a', 'c', 'default')).toEqual(['a', 'default']);
});

it('a member is charged until a count includes it', async () => {
  const before = Date.now();
  report(55);
  await served('a');
  report(55, true, before);
  expect(await served('b')).toEqual([]);
  report(55);
  expect(await served('b')).toEqual(['b']);
});

it.each([true, false])('an idle member needs room again if eviction is on: %s', async (evicts) => {
  report(100, evicts);
  await served('a');
  await vi.advanceTimersByTimeAsync(11_000);
  report(10, evicts);
  expect(await served('a')).toEqual(evicts ? [] : ['a']);
});

it('notes take turns when files are short', async () => {
  report(30);
  const write = vi.fn(async () => new Response());
  for (let n = 0; n < 10; n += 1) void databaseRoom().writeNote(() => write());
  expect(write).toHaveBeenCalledTimes(4);
  await vi.advanceTimersByTimeAsync(500);
  expect(write).toHaveBeenCalledTimes(10);
});
