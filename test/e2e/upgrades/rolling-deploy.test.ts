// @module-tag long
/**
 * A new version replaces a release member by member, as in a deployment. Meanwhile members of both
 * versions form one group, and clients use a router of either version. Their history must be
 * linearizable.
 */
import { expect, it, vi } from 'vitest';
import { kvNamespace } from '../../../client/entries/kv.ts';
import { connect } from '../../../client/index.ts';
import type { WorkerCode } from '../../../self-hosted/node/serving/workerd-config.ts';
import { Gateway } from '../../support/gateway.ts';
import { mixedWorker, type Stage } from '../../support/mixed-worker.ts';
import { NodesLoad } from '../../support/nodes-load.ts';
import { type Library, releasedClient } from '../../support/released-client.ts';
import { withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const upgrade: readonly Stage[] = [
  { released: [1, 2, 3], router: 'released' },
  { released: [1, 3], router: 'released' },
  { released: [3], router: 'present' },
  { released: [], router: 'present' },
];

const rollback: readonly Stage[] = [
  { released: [2], router: 'released' },
  { released: [1, 2], router: 'present' },
  { released: [1, 2, 3], router: 'released' },
];

/** For calls that are safe to repeat. A leader abandons a transfer after an election timeout, which a stall can use up. */
const eventually = <T>(call: () => Promise<T>) =>
  vi.waitFor(call, { timeout: waits.recovery, interval: 250 });

class Client {
  private readonly gateway: Gateway;

  constructor(url: string, tenant?: string) {
    this.gateway = new Gateway(url, tenant);
  }

  close(): void {
    this.gateway.close();
  }

  async callRpc<Result>(rpc: string, body: object, headers = {}): Promise<Result> {
    const path = `/v3/${rpc}`;
    const { status, text } = await this.gateway.send('POST', path, JSON.stringify(body), headers);
    if (status !== 200) throw new Error(`${rpc}: ${status} ${text}`);
    return JSON.parse(text) as Result;
  }

  /** Runs commands other than a plain put: leases and a transaction. */
  async writeLeaseAndTxn(): Promise<void> {
    const [key, value] = [base64('deploy/leased'), base64('x'.repeat(5_000))];
    const { ID } = await this.callRpc<{ ID: string }>('lease/grant', { TTL: 600 });
    await this.callRpc('kv/put', { key, value, lease: ID });
    const compare = [{ key, target: 'LEASE', lease: ID }];
    const success = [
      { request_put: { key: base64('deploy/kept'), value } },
      { request_delete_range: { key } },
    ];
    const { succeeded } = await this.callRpc<{ succeeded?: boolean }>('kv/txn', {
      compare,
      success,
    });
    expect(succeeded).toBe(true);
    await this.callRpc('lease/revoke', { ID });
  }

  /** Each member leads once, so both versions lead and follow the other one. */
  async rotateLeadership(between: () => Promise<unknown>): Promise<void> {
    type Members = { readonly members: readonly { readonly ID: string }[] };
    for (const { ID } of (await this.callRpc<Members>('cluster/member/list', {})).members) {
      await eventually(() => this.callRpc('maintenance/transfer-leadership', { targetID: ID }));
      await between();
    }
  }

  /** Each member hashes all its keys at the newest revision. */
  async hashes(slots: readonly number[] = [1, 2, 3]): Promise<number[]> {
    const { header } = await this.callRpc<{ header: { revision: string } }>('kv/range', {
      key: 'AA==',
    });
    const hashAt = (slot: number) =>
      this.callRpc<{ hash: number }>('maintenance/hashkv', header, { 'kv-via': `place=${slot}` });
    return (await Promise.all(slots.map(hashAt))).map(({ hash }) => hash);
  }
}

const base64 = (text: string): string => Buffer.from(text).toString('base64');

async function deploy(
  stages: readonly Stage[],
  atEachStage: (url: string, at: number) => Promise<void>,
): Promise<void> {
  const workers = await Promise.all(stages.map((stage) => mixedWorker(stage)));
  let running = 0;
  const worker = async () => workers[running] as WorkerCode;
  await withServer({ worker }, async (server) => {
    const load = new NodesLoad([server.url]);
    const keys = new Client(server.url);
    // These writes use another tenant, because the load must account for every revision of its
    // own.
    const others = new Client(server.url, 'others');
    for (const [at, { released }] of stages.entries()) {
      const from = server.log().length;
      running = at;
      if (at > 0) await server.restart();
      await load.untilWritten();
      await keys.rotateLeadership(() => load.untilWritten());
      await others.rotateLeadership(() => others.writeLeaseAndTxn());
      await atEachStage(server.url, at);
      for (const slot of [1, 2, 3])
        expect(server.log().slice(from)).toContain(
          `place ${slot} runs ${released.includes(slot) ? 'released' : 'present'}`,
        );
    }
    await load.finish();
    for (const client of [keys, others]) {
      expect(new Set(await client.hashes()).size).toBe(1);
      client.close();
    }
  });
}

async function exchangeSnapshots(): Promise<void> {
  const all = [1, 2, 3, 4, 5];
  let stage: Stage = { released: all, router: 'released' };
  await withServer({ worker: () => mixedWorker(stage) }, async (server) => {
    const [client, gateway] = [new Client(server.url), new Gateway(server.url)];
    const call = async (method: string, path: string, body?: object) => {
      const { status, text } = await gateway.send(method, path, body && JSON.stringify(body));
      expect(status, text).toBe(200);
      return JSON.parse(text);
    };
    const written = new Map<string, string>();
    /** Writes enough to compact the log, so that a new member needs a snapshot. */
    const write = async (round: number) => {
      await client.writeLeaseAndTxn();
      for (let n = 0; n < 50; n += 1) {
        const [key, value] = [`flow/${n % 30}`, `${round} ${n}`.padEnd(n < 20 ? 1_000_000 : 10)];
        expect(await gateway.put(key, value)).toMatchObject({ acknowledged: true });
        written.set(key, value);
      }
      const { revision } = await gateway.range({ key: 'flow/0' });
      await client.callRpc('kv/compaction', { revision: revision - 32, physical: true });
    };
    const expectAllAt = async (slots: readonly number[]) => {
      const found = await gateway.all('flow/', 5);
      expect(new Map(found.map(({ key, value }) => [`${key}`, `${value}`]))).toEqual(written);
      expect(new Set(await client.hashes(slots)).size).toBe(1);
    };
    const add = async (leader: number, voters: readonly number[]) => {
      await eventually(() => call('POST', '/v1/leader', { to: leader }));
      await eventually(() => call('PUT', '/v1/members', { voters }));
      const { members } = await call('GET', '/v1/status');
      // The new member's log begins after the snapshot.
      expect(members.at(-1)).toMatchObject({
        place: voters.at(-1),
        firstIndex: expect.toSatisfy((index) => index > 1),
      });
      await expectAllAt(voters);
    };
    await write(1);
    stage = { released: [1, 3, 5], router: 'present' };
    await server.restart();
    await add(1, [1, 2, 3, 4]);
    await write(2);
    await add(4, all);
    await eventually(() => call('POST', '/v1/leader', { to: 5 }));
    await client.writeLeaseAndTxn();
    await expectAllAt(all);
    const { members } = await call('GET', '/v1/status');
    expect(members.filter((member: object) => 'conversion' in member)).toEqual([]);

    stage = { released: all, router: 'released' };
    await server.restart();
    await client.writeLeaseAndTxn();
    await expectAllAt(all);
    for (const one of [client, gateway]) one.close();
  });
}

/** The clients of both versions take turns under one lock, and continue with what the earlier stages stored. */
async function useBothClients(old: Library, url: string, stage: number): Promise<void> {
  for (const [at, library] of [old, { connect, kvNamespace }].entries()) {
    const db = library.connect(`${url}/t/clients`, { timeout: '30s' });
    const kv = library.kvNamespace(db, { prefix: 'kv/' });
    const turn = 2 * stage + at;
    expect((await kv.getWithMetadata('last')).metadata).toBe(turn === 0 ? null : turn - 1);
    await kv.put('last', '', { metadata: turn, expirationTtl: 3_600 });
    await db.increment('paid', { once: 'the only payment' });
    const released = await db.withLock('locks/job', async (lock) => {
      await lock.increment('turns', { once: true });
      return lock;
    });
    await expect(released.put('turns', '0')).rejects.toMatchObject({ code: 'fenced-out' });
    const items = await db.getMany(['paid', 'turns']);
    expect(items.map((item) => item?.json())).toEqual([1, turn + 1]);
  }
  const create = () =>
    connect(`${url}/t/clients`).transaction((tx) => tx.create(`stages/${stage}`, ''));
  await create();
  await expect(create()).rejects.toMatchObject({ name: 'Conflict' });
  const members = new Client(url, 'clients');
  expect(new Set(await members.hashes()).size).toBe(1);
  members.close();
}

it('members and clients of the last release and of this version work together during an upgrade and a rollback', () =>
  deploy([...upgrade, ...rollback], (url, at) => useBothClients(releasedClient(), url, at)));

it('snapshots are sent both ways between the last release and this version, which can be rolled back', () =>
  exchangeSnapshots());
