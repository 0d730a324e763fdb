/** The member in the real runtime, with workerd's own gates, eviction and abort. */
import { env, runInDurableObject, SELF } from 'cloudflare:test';
import { create, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it, vi } from 'vitest';
import { MemberRequestSchema } from '../../../src/common/gen/member_pb.js';
import { RangeRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { type MemberStatus, memberName, memberPaths } from '../../../src/common/protocol/member.ts';
import type { Platform } from '../../../src/node-do/platform.ts';
import type { RaftNodeBase } from '../../../src/node-do/raft-node.ts';
import { crash, evict } from '../../support/instances.ts';
import { waits } from '../../support/waits.ts';

interface TestEnv {
  readonly RAFT_NODE: DurableObjectNamespace<RaftNodeBase>;
}

const namespace = (env as unknown as TestEnv).RAFT_NODE;
const stubOf = (tenant: string, slot: number) =>
  namespace.get(namespace.idFromName(memberName(tenant, slot)));

async function call(tenant: string, rpc: string, body: object) {
  const response = await SELF.fetch(`http://quorate/t/${tenant}/v3/kv/${rpc}`, {
    method: 'POST',
    body: JSON.stringify(body),
  });
  return { status: response.status, body: await response.json<Record<string, never>>() };
}

const put = (tenant: string, key: string, value: string) =>
  call(tenant, 'put', { key: btoa(key), value: btoa(value) });

async function get(tenant: string, key: string): Promise<string | null> {
  const { body } = await call(tenant, 'range', { key: btoa(key) });
  const [kv] = (body as { kvs?: { value: string }[] }).kvs ?? [];
  return kv ? atob(kv.value) : null;
}

async function statusOf(tenant: string): Promise<MemberStatus[]> {
  const response = await SELF.fetch(`http://quorate/t/${tenant}/v1/status`);
  return (await response.json<{ members: MemberStatus[] }>()).members;
}

const bytes = (text: string) => new TextEncoder().encode(text);

/** Waits until every member is idle and has applied as much as the leader. */
const waitUntilIdle = (tenant: string) =>
  vi.waitFor(
    async () => {
      const members = await statusOf(tenant);
      expect(members.map(({ atRest }) => atRest)).toEqual([true, true, true]);
      expect(new Set(members.map(({ appliedIndex }) => appliedIndex)).size).toBe(1);
    },
    { timeout: waits.recovery, interval: 50 },
  );

describe('a group in workerd', () => {
  it("reports each member's requested region, also after a restart", async () => {
    const cf = { continent: 'EU', longitude: '2.35' } as CfProperties;
    const path = 'http://quorate/t/placed/v1/kv/a';
    expect((await SELF.fetch(path, { method: 'PUT', body: 'x', cf })).status).toBe(201);
    const regions = async () => (await statusOf('placed')).map(({ region }) => region);
    expect(await regions()).toEqual(['weur', 'eeur', 'enam']);
    await waitUntilIdle('placed');
    await evict('placed');
    expect(await regions()).toEqual(['weur', 'eeur', 'enam']);
  });

  it('serves a written value, and replicates it to every member', async () => {
    expect((await put('one', 'a', '1')).status).toBe(200);
    expect(await get('one', 'a')).toBe('1');
    await waitUntilIdle('one');
    expect((await statusOf('one')).map(({ revision }) => revision)).toEqual([2, 2, 2]);
  });

  it('tenants have groups of their own', async () => {
    await put('left', 'a', 'l');
    await put('right', 'a', 'r');
    expect([await get('left', 'a'), await get('right', 'a')]).toEqual(['l', 'r']);
  });

  it('a leader that was evicted leads its term again, after one round to the quorum', {
    tags: 'long',
  }, async () => {
    await put('cold', 'a', '1');
    await waitUntilIdle('cold');
    const before = await statusOf('cold');
    await evict('cold');
    expect(await get('cold', 'a')).toBe('1');
    const after = await statusOf('cold');
    expect(after[0]).toMatchObject({ role: 'leader', term: before[0]?.term, boot: 2 });
    const [own, first, second] = after.map(({ counters }) => counters.requestsIn.peer);
    expect([own, second]).toEqual([0, 1]);
    expect(first).toBe(1);
  });

  it('a crash of all objects loses nothing that was acknowledged', {
    tags: 'long',
    meta: { uncaught: ['crash'] },
  }, async () => {
    for (let n = 0; n < 20; n += 1) expect((await put('crash', `k${n}`, 'x')).status).toBe(200);
    await crash('crash');
    for (let n = 0; n < 20; n += 1) expect(await get('crash', `k${n}`)).toBe('x');
  });

  it('a turn that throws and aborts loses its writes, although it has no savepoint', {
    meta: { uncaught: ['torn'] },
  }, async () => {
    await put('torn', 'a', '1');
    await waitUntilIdle('torn');
    const rows = () =>
      runInDurableObject(stubOf('torn', 2), (_, { storage }) => [
        ...storage.sql.exec('SELECT max(idx) FROM raft_log').raw(),
        ...storage.sql.exec('SELECT count(*) FROM kv_history').raw(),
        ...storage.sql.exec('SELECT applied, revision FROM kv_meta').raw(),
      ]);
    const before = await rows();
    const torn = runInDurableObject(stubOf('torn', 2), (_, state) => {
      const { sql } = state.storage;
      sql.exec('INSERT INTO raft_log VALUES (1000, 1, 0, NULL, 0)');
      sql.exec("INSERT INTO kv_history VALUES (1 << 30, 0, NULL, x'32')");
      sql.exec('UPDATE kv_meta SET applied = 1000, revision = 1000');
      state.abort('torn');
    });
    await expect(torn).rejects.toThrow('torn');
    expect(await rows()).toEqual(before);
  });

  it('a follower whose turn throws halfway catches up after a restart', {
    tags: 'long',
    meta: { uncaught: ['halfway'] },
  }, async () => {
    await put('halfway', 'a', '1');
    await waitUntilIdle('halfway');
    await runInDurableObject(stubOf('halfway', 2), (node) => {
      const { sql } = (node as unknown as { slot: { platform: Platform } }).slot.platform;
      const run = sql.run.bind(sql);
      sql.run = (query, ...bindings) => {
        run(query, ...bindings);
        if (query.includes('raft_log')) throw new Error('halfway');
      };
    });
    for (const value of ['2', '3']) expect((await put('halfway', 'a', value)).status).toBe(200);
    await waitUntilIdle('halfway');
    await put('halfway', 'a', '4');
    await waitUntilIdle('halfway');
    expect((await statusOf('halfway')).map(({ revision }) => revision)).toEqual([5, 5, 5]);
  });

  it('has no alarm before its nightly report once it is idle', async () => {
    const midnight = new Date().setUTCHours(24, 0, 0, 0);
    await put('quiet', 'a', '1');
    await waitUntilIdle('quiet');
    for (const slot of [1, 2, 3]) {
      const alarm = await runInDurableObject(stubOf('quiet', slot), (_, state) =>
        state.storage.getAlarm(),
      );
      expect(alarm ?? Infinity).toBeGreaterThanOrEqual(midnight);
    }
  });

  it('sets an alarm again that it could not handle, and does not throw (consensus-rules.md 14)', async () => {
    await put('alarm', 'a', '1');
    await runInDurableObject(stubOf('alarm', 1), async (node, { storage }) => {
      const { slot: member } = node as unknown as { slot: { onAlarm(): void } };
      member.onAlarm = () => {
        throw new Error('a fault in the handler');
      };
      node.alarm();
      expect(await storage.getAlarm()).not.toBeNull();
      await storage.deleteAlarm();
    });
  });

  it('becomes idle after a write', async () => {
    await put('rest', 'a', '1');
    await waitUntilIdle('rest');
    expect((await statusOf('rest')).map(({ atRest }) => atRest)).toEqual([true, true, true]);
  });
});

describe('a large reply', () => {
  const range = { key: btoa('p'), range_end: btoa('q') };

  async function fill(tenant: string) {
    const value = 'x'.repeat(1_000_000);
    for (let n = 0; n < 7; n += 1) expect((await put(tenant, `p${n}`, value)).status).toBe(200);
  }

  it('frees its memory budget once it is sent', { tags: 'long' }, async () => {
    await fill('large');
    for (let n = 0; n < 6; n += 1) {
      const { status, body } = await call('large', 'range', range);
      expect([status, body.count]).toEqual([200, '7']);
    }
  });

  /** Sends the range request directly to the member, without reading the reply. */
  function sendRange(stub: DurableObjectStub, signal?: AbortSignal): Promise<Response> {
    const value = create(RangeRequestSchema, { key: bytes('p'), rangeEnd: bytes('q') });
    const op = { case: 'range' as const, value };
    const fields = { protocol: 1, groupSize: 3, timeoutMs: 3_000, op };
    const body = toBinary(MemberRequestSchema, create(MemberRequestSchema, fields));
    return stub.fetch(memberPaths.client, { method: 'POST', body, signal: signal ?? null });
  }

  /** Bypasses the router, which would have another member serve the read. */
  async function bytesFrom(tenant: string): Promise<number> {
    const reply = await sendRange(stubOf(tenant, 1));
    return (await reply.arrayBuffer()).byteLength;
  }

  it('frees its memory budget if its body is never read', { tags: 'long' }, async () => {
    await fill('untaken');
    expect(await bytesFrom('untaken')).toBeGreaterThan(7_000_000);
    for (let n = 0; n < 6; n += 1) await (await sendRange(stubOf('untaken', 1))).body?.cancel();
    expect(await bytesFrom('untaken')).toBeGreaterThan(7_000_000);
  });

  it('takes no memory budget if its reader aborts before it is built', {
    tags: 'long',
  }, async () => {
    await fill('gone');
    const stub = stubOf('gone', 1);
    const reader = new AbortController();
    const replies = Array.from({ length: 6 }, () => sendRange(stub, reader.signal));
    const results = Promise.allSettled(replies);
    // Calls through one stub arrive in order, so the member now has all requests, but has built few
    // replies.
    await stub.fetch(memberPaths.status);
    reader.abort();
    const aborted = (await results).filter(({ status }) => status === 'rejected');
    expect(aborted.length).toBeGreaterThan(3);
    expect(await bytesFrom('gone')).toBeGreaterThan(7_000_000);
  });

  it('frees its memory budget if its reader aborts before it is sent', {
    tags: 'long',
  }, async () => {
    await fill('unsent');
    const stub = stubOf('unsent', 1);
    const reader = new AbortController();
    let prepared = 0;
    await runInDurableObject(stub, (node) => {
      const fetch = node.fetch.bind(node);
      // The first three wait, as for a disk that is slow to confirm a write.
      node.fetch = async (request) => {
        const response = await fetch(request);
        if (request.url !== memberPaths.client || prepared === 3) return response;
        prepared += 1;
        await new Promise((resolve) => request.signal.addEventListener('abort', resolve));
        return response;
      };
    });
    const results = Promise.allSettled([1, 2, 3].map(() => sendRange(stub, reader.signal)));
    await vi.waitFor(() => expect(prepared).toBe(3), waits.prompt);
    reader.abort();
    await results;
    expect(await bytesFrom('unsent')).toBeGreaterThan(7_000_000);
  });
});
