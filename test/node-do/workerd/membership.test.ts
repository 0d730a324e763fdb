/** Membership, snapshots and follower reads in the real runtime, through the REST API. */

import { env, runInDurableObject, SELF } from 'cloudflare:test';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import {
  MemberReplySchema,
  type MemberRequest,
  MemberRequestSchema,
} from '../../../src/common/gen/member_pb.js';
import { RangeRequestSchema, RangeResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { type MemberStatus, memberName, memberPaths } from '../../../src/common/protocol/member.ts';
import type { RaftNodeBase } from '../../../src/node-do/raft-node.ts';
import { evict } from '../../support/instances.ts';

const namespace = (env as unknown as { RAFT_NODE: DurableObjectNamespace<RaftNodeBase> }).RAFT_NODE;

const stubOf = (tenant: string, slot: number) =>
  namespace.get(namespace.idFromName(memberName(tenant, slot)));

function rest(tenant: string, method: string, path: string, body: string | Uint8Array) {
  const init = { method, body: body as BodyInit };
  return SELF.fetch(`http://quorate/t/${tenant}/v1/${path}`, init);
}

const put = (tenant: string, key: string, value: string) =>
  rest(tenant, 'PUT', `kv/${key}`, value).then(({ status }) => status);

async function setMembers(
  tenant: string,
  voters: number[],
  learners: number[] = [],
): Promise<number> {
  const response = await rest(tenant, 'PUT', 'members', JSON.stringify({ voters, learners }));
  await response.text();
  return response.status;
}

async function statusOf(tenant: string, slot: number): Promise<MemberStatus> {
  return (await stubOf(tenant, slot).fetch(memberPaths.status)).json();
}

/** Resolves to undefined if the member refuses the read. */
async function readAt(tenant: string, slot: number, key: string) {
  const range = create(RangeRequestSchema, { key: new TextEncoder().encode(key) });
  const op: MemberRequest['op'] = { case: 'range', value: range };
  const request = create(MemberRequestSchema, { protocol: 1, op, readHere: true });
  const body = toBinary(MemberRequestSchema, request) as Uint8Array<ArrayBuffer>;
  const response = await stubOf(tenant, slot).fetch(memberPaths.client, { method: 'POST', body });
  const { outcome } = fromBinary(MemberReplySchema, new Uint8Array(await response.arrayBuffer()));
  if (outcome.case !== 'response') return undefined;
  const [kv] = fromBinary(RangeResponseSchema, outcome.value).kvs;
  return kv ? new TextDecoder().decode(kv.value) : null;
}

/** Polls until the condition holds. */
async function eventually(condition: () => Promise<boolean>): Promise<void> {
  for (let attempt = 0; attempt < 600 && !(await condition()); attempt += 1)
    await new Promise((resolve) => setTimeout(resolve, 100));
  expect(await condition()).toBe(true);
}

describe('a group in workerd', () => {
  it('moves to other slots, and a removed slot keeps only its tombstone', async () => {
    await put('moving', 'a', '1');
    expect(await setMembers('moving', [4, 5, 6])).toBe(200);
    expect(await put('moving', 'b', '2')).toBe(201);
    await eventually(async () => (await statusOf('moving', 6)).revision === 3);
    // This member may not have been needed for the majority, or may be looking for the new leader.
    await eventually(async () => (await readAt('moving', 5, 'a')) !== undefined);
    expect(await readAt('moving', 5, 'a')).toBe('1');
    await eventually(async () => !(await statusOf('moving', 1)).born);
    await evict('moving', [1, 2, 3, 4, 5, 6]);
    // A router that knows only the first slot still finds the group.
    expect(await put('moving', 'c', '3')).toBe(201);
    expect((await statusOf('moving', 1)).born).toBe(false);
  });

  it('reads at a follower what was just acknowledged, with one request to the leader', async () => {
    await put('near', 'a', '1');
    await eventually(async () => (await statusOf('near', 2)).revision === 2);
    const before = (await statusOf('near', 1)).counters.requestsIn.peer;
    expect(await readAt('near', 2, 'a')).toBe('1');
    expect((await statusOf('near', 1)).counters.requestsIn.peer).toBe(before + 1);
  });

  it('catches a new member up by snapshot when the log is compacted', {
    tags: 'long',
  }, async () => {
    const value = 'x'.repeat(1_000_000);
    for (let n = 0; n < 40; n += 1) expect(await put('newcomer', `k${n}`, value)).toBe(201);
    expect((await statusOf('newcomer', 1)).firstIndex).toBeGreaterThan(1);
    expect(await setMembers('newcomer', [1, 2, 3], [4])).toBe(200);
    await eventually(async () => (await statusOf('newcomer', 4)).revision === 41);
    expect((await readAt('newcomer', 4, 'k39'))?.length).toBe(value.length);
    expect(await setMembers('newcomer', [1, 2, 4])).toBe(200);
  });

  it('has no alarm before its nightly report while idle', { tags: 'long' }, async () => {
    const midnight = new Date().setUTCHours(24, 0, 0, 0);
    await put('alarms', 'a', '1');
    for (const slot of [1, 2, 3]) {
      await eventually(async () => (await statusOf('alarms', slot)).atRest);
      const alarm = await runInDurableObject(stubOf('alarms', slot), (_, state) =>
        state.storage.getAlarm(),
      );
      expect(alarm ?? Infinity).toBeGreaterThanOrEqual(midnight);
    }
  });
});
