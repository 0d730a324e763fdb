/** Scripted operations on a simulated deployment. */
import { expect, test, vi } from 'vitest';
import { nodeList } from '../../self-hosted/common/node-list.ts';
import { stopNode } from '../sim/deployment/faults.ts';
import { membersOf } from '../sim/deployment/members.ts';
import { addNode } from '../sim/deployment/nodes.ts';
import { Run, type Setup } from '../sim/deployment/run.ts';

export class Operator extends Run {
  async ok(method: string, path: string, body?: unknown) {
    const { status, text, json } = await this.send(method, path, body);
    expect(status >= 200 && status < 300, text).toBe(true);
    return json;
  }

  /** Without `spec`, the tenant is implicit. */
  async create(name: string, spec?: object) {
    if (spec) await this.ok('PUT', `/admin/tenants/${name}`, spec);
    await this.ok('PUT', `/t/${name}/v1/kv/k`, 1);
  }

  async add(count = 1) {
    for (let left = count; left > 0; left -= 1) {
      await addNode(this);
      await this.fleet.sleep(20_000);
    }
  }

  stop(...nodes: number[]) {
    for (const node of nodes) stopNode(this, node);
  }

  async startAll() {
    this.stop(...this.fleet.down);
    this.fleet.down.clear();
    await this.fleet.sleep(600_000);
  }

  survivorOf(id: string) {
    const { fleet } = this;
    return membersOf(fleet.group(id)).find(({ place }) => !fleet.down.has(fleet.siteOf(id, place)));
  }

  recover(id: string) {
    const { place, groupId: group } = this.survivorOf(id) ?? {};
    return this.ok('POST', `/t/${id}/v1/recover`, { place, group });
  }

  voterNodes(id: string): number[] {
    return (this.survivorOf(id)?.voters ?? []).map((slot) => this.fleet.siteOf(id, slot)).sort();
  }

  async restartWith(vars: object) {
    Object.assign(this.fleet.vars, vars);
    for (const node of this.fleet.sites) stopNode(this, node);
    this.fleet.down.clear();
    await this.fleet.sleep(10_000);
  }

  async idOf(node: number): Promise<string> {
    const { members } = await this.ok('POST', '/v3/cluster/member/list', { linearizable: true });
    return members.find(({ name }: { name: string }) => name === `n${node}`).ID;
  }

  /** Returns the error message, or 'removed'. */
  async remove(node: number, options: { site?: number; token?: string } = {}): Promise<string> {
    const body = { ID: await this.idOf(node) };
    const { json, status } = await this.send('POST', '/v3/cluster/member/remove', body, options);
    return status === 200 ? 'removed' : json.message;
  }

  async untilLeaving() {
    for (let ms = 0; !nodeList(this.fleet.vars)?.nodes.some(({ leaving }) => leaving); ms += 1) {
      expect(ms).toBeLessThan(5_000);
      await this.fleet.sleep(1);
    }
  }

  /** The nodes of the group's voters and learners. */
  nodesOf(id: string): number[] {
    const { voters = [], learners = [] } = membersOf(this.fleet.group(id))[0] ?? {};
    return [...voters, ...learners].map((slot) => this.fleet.siteOf(id, slot)).sort();
  }

  expectOn(ids: readonly string[], nodes: readonly number[]) {
    expect(ids.map((id) => [id, this.nodesOf(id)])).toEqual(ids.map((id) => [id, nodes]));
  }

  async expectSettled() {
    await this.fleet.sleep(100_000);
    const { items } = await this.ok('GET', '/admin/jobs');
    expect(items.filter(({ error }: { error?: string }) => error)).toEqual([]);
    expect((await this.ok('GET', '/admin/tenants?attention=1')).items).toEqual([]);
    if (this.fleet.sites.length >= 3) expect((await this.ok('GET', '/v1/nodes')).risk).toBeNull();
  }
}

/** `setup` may be just the number of nodes. */
export function scenario(
  title: string,
  setup: number | Setup,
  work: (run: Operator) => Promise<void>,
  seed = 1,
) {
  test(title, async () => {
    for (const level of ['log', 'warn', 'error'] as const)
      vi.spyOn(console, level).mockReturnValue();
    const { nodes, vars }: Setup = typeof setup === 'number' ? { nodes: setup } : setup;
    const all = { OPEN_TENANTS: 'true', REPLACE_AFTER: '1m', ...vars };
    const run = new Operator(seed, { nodes, vars: all }, () => {});
    Object.assign(run.fleet.layout, { distanceMs: 2 });
    const start = run.ok('PUT', '/v1/kv/k', 1).then(() => run.fleet.sleep(10_000));
    await run.fleet.world.settle(start.then(() => work(run)));
  });
}
