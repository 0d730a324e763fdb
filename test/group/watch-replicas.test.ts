// @module-tag long
/** Watches at the nearest member, through the real router and members in virtual time. */
import { describe, expect, it } from 'vitest';
import { replicaSlots } from '../../src/common/placement/location-hints.ts';
import type { Traffic } from '../sim/cluster.ts';
import { Acme, europe } from '../sim/fleet-members.ts';
import { HttpWatch } from '../sim/watch/http-watch.ts';
import { beginIsolate } from '../support/isolate.ts';

const [replica = 0] = replicaSlots('apac');
const cf = { continent: 'AS', longitude: '103.8' };
const router = 0;
const limitMs = 10_000;

const betweenReplicaAndPeers = ({ from, to }: Traffic) =>
  from !== router && (from === replica || to === replica);

class Tenant {
  readonly acme: Acme;

  constructor(acme: Acme) {
    this.acme = acme;
  }

  static async create(replicas = ['apac']): Promise<Tenant> {
    const acme = await Acme.create({ regions: europe, replicas });
    await acme.pass(5_000);
    acme.fleet.latencyMs = (from, to) =>
      from !== router && [from, to].includes(replica) ? 125 : 1;
    beginIsolate();
    return new Tenant(acme);
  }

  watch(query = '', token = 'secret'): Promise<HttpWatch> {
    return HttpWatch.open(this.acme.fleet, `/t/acme/v1/watch?prefix=k${query}`, { cf, token });
  }

  etcdWatch(headers = {}): Promise<HttpWatch> {
    const body = { create_request: { key: btoa('k') } };
    return HttpWatch.open(this.acme.fleet, '/t/acme/v3/watch', { cf, body, headers });
  }

  async put(): Promise<number> {
    const { json } =
      (await this.acme.request('POST', '/t/acme/v3/kv/put', { key: btoa('k') })) ?? {};
    return Number(json.header.revision);
  }

  async createToken(): Promise<{ id: string; token: string }> {
    const created = await this.acme.request('POST', '/t/acme/v1/tokens', { scope: 'read' });
    expect(created?.status).toBe(201);
    return created?.json;
  }

  async revoke(id: string): Promise<void> {
    expect((await this.acme.request('DELETE', `/t/acme/v1/tokens/${id}`))?.status).toBeLessThan(
      300,
    );
  }

  /** The slot of each watch. */
  get watchedSlots(): number[] {
    const { group } = this.acme;
    return group.slots.flatMap((slot) => Array(group.status(slot).watches.watches).fill(slot));
  }

  get leader(): number | null {
    return this.acme.group.leader();
  }
}

describe('the member that serves a watch', () => {
  it('is the nearest one, unless the client requests the leader', async () => {
    const tenant = await Tenant.create();
    const [rest, etcd] = [await tenant.watch(), await tenant.etcdWatch()];
    await tenant.watch('&via=leader');
    await tenant.etcdWatch({ 'kv-via': 'leader' });
    const revision = await tenant.put();
    await tenant.acme.pass(1_000);
    expect(tenant.watchedSlots).toEqual([tenant.leader, tenant.leader, replica, replica]);
    expect(rest.revisions).toEqual([revision]);
    expect(etcd.messages[1].result.header.revision).toBe(String(revision));
  });

  it('is the leader in a tenant without replicas, and needs no read', async () => {
    const tenant = await Tenant.create([]);
    await tenant.put();
    await tenant.acme.pass(1_000);
    tenant.acme.group.traffic.length = 0;
    await tenant.watch();
    expect(tenant.watchedSlots).toEqual([tenant.leader]);
    expect(tenant.acme.group.traffic.filter(({ from }) => from !== router)).toEqual([]);
  });

  it('is the leader if the replica cannot reach it', async () => {
    const tenant = await Tenant.create();
    tenant.acme.group.drop = betweenReplicaAndPeers;
    const revision = await tenant.put();
    const watch = await tenant.watch();
    await tenant.acme.pass(10);
    expect(watch.messages).toEqual([{ event: 'progress', revision }]);
    expect(tenant.watchedSlots).toEqual([tenant.leader]);
  });

  it('is not a voter that has missed a revocation together with the replica', async () => {
    const tenant = await Tenant.create();
    const { fleet, group } = tenant.acme;
    const { id, token } = await tenant.createToken();
    await tenant.acme.pass(1_000);
    const partition =
      (...minority: number[]) =>
      ({ from, to }: Traffic) =>
        minority.includes(from) !== minority.includes(to);
    group.drop = partition(replica, 2);
    await tenant.revoke(id);
    group.drop = partition(replica, 2, router);
    const headers = { authorization: `Bearer ${token}` };
    const request = new Request('http://localhost/t/acme/v1/watch?key=k', { headers });
    const response = await fleet.world.settle(fleet.stream(Object.assign(request, { cf })));
    expect([response.status, tenant.watchedSlots]).toEqual([503, []]);
  });
});

describe('a watch at a replica', () => {
  it('starts after a write and a new token that have yet to reach the replica', async () => {
    const tenant = await Tenant.create();
    const { token } = await tenant.createToken();
    const revision = await tenant.put();
    const { group } = tenant.acme;
    expect(group.appliedIndex(replica)).toBeLessThan(group.appliedIndex(tenant.leader ?? 0) - 1);
    const watch = await tenant.watch('', token);
    await tenant.acme.pass(1_000);
    expect(watch.messages).toEqual([{ event: 'progress', revision }]);
    expect(tenant.watchedSlots).toEqual([replica]);
  });

  it('stays there under writes, and lets all members hibernate when idle', async () => {
    const tenant = await Tenant.create();
    const { acme } = tenant;
    const watch = await tenant.watch();
    const revisions: number[] = [];
    for (let n = 0; n < 20; n += 1) {
      revisions.push(await tenant.put());
      await acme.pass(400);
    }
    await acme.pass(20_000);
    acme.group.evictIdle();
    acme.group.traffic.length = 0;
    await acme.pass(30_000);
    expect([acme.group.traffic, acme.group.leader()]).toEqual([[], null]);
    revisions.push(await tenant.put());
    await acme.pass(5_000);
    expect(watch.revisions).toEqual(revisions);
    expect(tenant.watchedSlots).toEqual([replica]);
  });

  it('moves without a gap or a duplicate when the replica gets no more entries', async () => {
    const tenant = await Tenant.create();
    const watch = await tenant.watch();
    const revisions = [await tenant.put()];
    await tenant.acme.pass(3_000);
    tenant.acme.group.drop = betweenReplicaAndPeers;
    revisions.push(await tenant.put(), await tenant.put());
    await tenant.acme.pass(limitMs);
    expect(watch.revisions).toEqual(revisions);
    expect(tenant.watchedSlots).toEqual([tenant.leader]);
  });

  it.each(['cut off', 'removed'])(
    'ends after a revocation that the replica misses because it was %s',
    async (fault) => {
      const tenant = await Tenant.create();
      const { id, token } = await tenant.createToken();
      const watch = await tenant.watch('', token);
      await tenant.acme.pass(3_000);
      expect(tenant.watchedSlots).toEqual([replica]);
      tenant.acme.group.drop = betweenReplicaAndPeers;
      if (fault === 'removed') {
        expect((await tenant.acme.patch({ replicas: [] }))?.status).toBeLessThan(300);
        await tenant.acme.until(() => tenant.acme.newest.learners.length === 0, 50);
      }
      await tenant.revoke(id);
      await tenant.acme.pass(limitMs);
      expect([watch.messages.at(-1).event, watch.isClosed]).toEqual(['denied', true]);
    },
  );

  it('leaves a replica that is cut off together with the router, and then closes', async () => {
    const tenant = await Tenant.create();
    const watch = await tenant.etcdWatch();
    await tenant.acme.pass(3_000);
    tenant.acme.group.drop = (call) =>
      call.from === router ? call.to !== replica : betweenReplicaAndPeers(call);
    await tenant.acme.pass(limitMs);
    expect(tenant.watchedSlots).toEqual([]);
    await tenant.acme.pass(limitMs);
    expect(watch.isClosed).toBe(true);
    // etcd's clients resume after a stream that ends without an error.
    expect(watch.messages.filter(({ error }) => error)).toEqual([]);
  });
});
