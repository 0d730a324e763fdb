/** A simulated self-hosted cluster, whose nodes can be down or be replaced. */

import { expect, vi } from 'vitest';
import {
  encodeList,
  founderSlots,
  furtherSlots,
  isRemoved,
  type NodeList,
  nodeList,
  nodeNameOf,
  nodeOf,
  witnessSlots,
} from '../../self-hosted/common/node-list.ts';
import { nodeHeaders, pingStatus } from '../../self-hosted/common/nodes.ts';
import {
  changeNodes,
  withExpectedNode,
  withJoinedNode,
  withoutNode,
} from '../../self-hosted/worker/control/change.ts';
import { markSpread } from '../../self-hosted/worker/control/spread.ts';
import { topologyOf } from '../../self-hosted/worker/topology.ts';
import { systemTenant, type TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { moveWithoutJob } from '../../src/control/members/group-move.ts';
import { tenantKey } from '../../src/control/registry.ts';
import { readRecord } from '../../src/control/rows/records.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import type { Cluster } from '../sim/cluster.ts';
import { Fleet, type FleetOptions } from '../sim/fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { InvocationMeter } from '../support/platform-limits.ts';
import type { AnyEnv } from '../support/routing.ts';

export const path = '/admin/tenants/acme';
export const key = '/t/acme/v1/kv/k';

/** `ring` is 1 for a cluster that has grown from a standalone server. */
export function listOf(count: number, ring = count): NodeList {
  const numbers = Array.from({ length: count }, (_, at) => at + 1);
  return {
    version: ring === count ? 1 : count,
    next: count + 1,
    ring: numbers.slice(0, ring).map((node) => ({ node, since: 1 })),
    nodes: numbers.map((number) => ({ number, name: `n${number}`, url: `http://n${number}` })),
  };
}

/** The router runs on a node that is up. */
export class Nodes extends Fleet {
  private down: readonly number[] = [];

  constructor(list = listOf(3), vars: Partial<AnyEnv> = {}, options: FleetOptions = {}) {
    const NODES = JSON.stringify(list);
    super(1, { MEMBERS: '', NODES, listCache: {}, NODE: '1', ...vars }, options);
    vi.spyOn(console, 'error').mockImplementation(() => {});
    beginIsolate();
  }

  private get list(): NodeList {
    return nodeList(this.vars) as NodeList;
  }

  setDown(...down: number[]): void {
    this.down = down;
    const own = this.list.nodes.find(({ number }) => !down.includes(number));
    Object.assign(this.vars, { NODE: String(own?.number) });
  }

  /** Destroys a node, removes it from the list, and lets a new one join. Jobs do the rest. */
  async replace(node: number): Promise<void> {
    this.setDown(node);
    for (const [id, group] of this.groups)
      for (const slot of group.slots) if (this.nodeOf(id, slot) === node) group.wipe(slot);
    const { next: number } = this.list;
    const url = `http://n${number}`;
    const join = withJoinedNode({ number, name: '', url }, `n${number}`);
    for (const change of [withoutNode(node), withExpectedNode(url), join]) {
      const env = this.envFor(() => new InvocationMeter(0));
      await this.world.settle(
        changeNodes({ env, deadline: startDeadline(30_000, steadyMs()) }, change),
      );
    }
  }

  nodeOf(id: string, slot: number): number {
    return nodeOf(this.vars, id as TenantId, slot) ?? 0;
  }

  private isDown(node: number): boolean {
    return this.down.includes(node) || isRemoved(this.list, node);
  }

  override group(id: string): Cluster {
    const isNew = !this.groups.has(id);
    const group = super.group(id);
    if (!isNew) return group;
    const isDown = (slot: number) => slot > 0 && this.isDown(this.nodeOf(id, slot));
    group.refuse = ({ from, to }) => isDown(from) || isDown(to);
    // A configuration is read once for each object, and `setDown` changes NODE.
    group.nodes = {
      topology: {
        ...topologyOf({}, id as TenantId),
        furtherSlots: () => furtherSlots({ ...this.vars }),
        founderSlots: () => founderSlots({ ...this.vars }, id as TenantId),
        witnessSlots: () => witnessSlots({ ...this.vars }, id as TenantId),
        nodeNameOf: (slot) => nodeNameOf(this.vars, id as TenantId, slot),
      },
    };
    return group;
  }

  protected override envFor(caller: () => InvocationMeter | null, from = 0): AnyEnv {
    const env = super.envFor(caller, from);
    const fetch = async (url: string, init: RequestInit = {}) => {
      if (this.down.includes(Number(new Headers(init.headers).get(nodeHeaders.node))))
        throw new Error('connection refused');
      const response = await env.NETWORK?.fetch(url, init);
      if (response?.status === pingStatus) response.headers.set(nodeHeaders.nodes, encodeList(env));
      return response;
    };
    return { ...env, NETWORK: { fetch } } as AnyEnv;
  }

  call(method: string, target: string, body?: unknown) {
    return this.world.settle(this.request(method, target, body));
  }

  async until(holds: () => boolean): Promise<void> {
    for (let ms = 0; !holds(); ms += 1) {
      if (ms > 10_000) throw new Error(`still waiting for ${holds}`);
      await this.world.pass(1);
    }
  }

  private get env(): AnyEnv {
    return this.envOf(this.group(systemTenant).instance(1));
  }

  /** Creates the registry. If `isSpread` is set, the first rebalancing is marked as finished. */
  async start(isSpread = true): Promise<this> {
    expect((await this.call('PUT', '/admin/tenants/first', { size: 1 }))?.status).toBe(201);
    const context = { env: this.env, deadline: startDeadline(30_000, steadyMs()) };
    if (this.list.ring.length === 1)
      await this.world.settle(moveWithoutJob(context, systemTenant, { size: 3, regions: [] }));
    if (isSpread) await this.world.settle(markSpread(this.env, this.list.version));
    return this;
  }

  record() {
    const context = { env: this.env, deadline: startDeadline(5_000, steadyMs()) };
    return this.world.settle(readRecord(context, tenantKey('acme')));
  }

  /** Creates `acme`, writes to it through a new router, and returns its ID. */
  async create(spec: object = {}): Promise<string> {
    const created = await this.call('PUT', path, spec);
    expect(created).toMatchObject({ status: 201, json: { id: expect.stringMatching(/^_/) } });
    beginIsolate();
    expect(await this.call('PUT', key, 'new')).toMatchObject({ status: 201 });
    return created?.json.id;
  }

  members(id: string) {
    const group = this.group(id);
    return group.slots.map((slot) => group.status(slot)).filter(({ born }) => born);
  }

  /** Checks that exactly one group exists, with a voter on each of these nodes. */
  expectMembersOn(id: string, nodes: number[]): void {
    const members = this.members(id);
    expect(new Set(members.map(({ groupId }) => groupId)).size).toBe(1);
    expect(members.map(({ place: slot }) => this.nodeOf(id, slot)).sort()).toEqual(nodes);
    for (const { voters } of members) expect(voters).toHaveLength(nodes.length);
  }

  async expectValue(value: string): Promise<void> {
    beginIsolate();
    expect(await this.call('GET', key)).toEqual({ status: 200, json: value });
  }
}
