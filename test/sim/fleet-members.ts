/** A simulated deployment with one tenant, `acme`, for tests that change where its members are. */

import { expect, vi } from 'vitest';
import type { MemberStatus } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { type ControlContext, commit, readRow } from '../../src/control/registry.ts';
import type { Tenant } from '../../src/control/rows/record.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { beginIsolate } from '../support/isolate.ts';
import type { AnyEnv } from '../support/routing.ts';
import type { Cluster } from './cluster.ts';
import { Fleet, type FleetOptions, type JsonResponse } from './fleet.ts';

export const minuteMs = 60_000;
export const europe = ['weur', 'eeur', 'enam'];
export const pacific = ['apac', 'oc', 'wnam'];
const path = '/admin/tenants/acme';

export class Acme {
  readonly fleet: Fleet;
  /** The keys whose writes were acknowledged. */
  readonly keys: string[] = [];
  /** Calls to and from these slots fail. */
  readonly down = new Set<number>();
  private writes = 0;

  /** The registry has one member, which makes a run much cheaper. */
  constructor(vars: Partial<AnyEnv> = {}, options: FleetOptions = {}) {
    vi.spyOn(console, 'error').mockImplementation(() => {});
    vi.spyOn(console, 'warn').mockImplementation(() => {});
    this.fleet = new Fleet(1, { MEMBERS: '1', ...vars }, options);
    this.fleet.reportsUsage = true;
    this.group.refuse = ({ from, to }) => this.down.has(from) || this.down.has(to);
  }

  static async create(
    spec: object = { regions: europe },
    vars: Partial<AnyEnv> = {},
    options: FleetOptions = {},
  ) {
    const acme = new Acme(vars, options);
    expect((await acme.request('PUT', path, { size: 3, ...spec }))?.status).toBe(201);
    expect(await acme.write()).toBe(true);
    await acme.pass(1_000);
    return acme;
  }

  get group(): Cluster {
    return this.fleet.group('acme');
  }

  request(method: string, target: string, body?: unknown): Promise<JsonResponse | null> {
    return this.fleet.world.settle(this.fleet.request(method, target, body));
  }

  pass(ms: number): Promise<void> {
    return this.fleet.world.pass(ms);
  }

  patch(body: object): Promise<JsonResponse | null> {
    return this.request('PATCH', path, body);
  }

  async record(): Promise<Tenant> {
    return (await this.request('GET', path))?.json;
  }

  /** For calls to the control plane that no request makes. */
  get context(): ControlContext {
    const env = this.fleet.envOf(this.fleet.group('_system').instance(1));
    return { env, deadline: startDeadline(5_000, steadyMs()) };
  }

  /** Rewrites a row of the registry, as another version would. */
  async rewrite(
    key: string,
    change: (stored: Record<string, unknown>) => object | string,
  ): Promise<void> {
    const { world } = this.fleet;
    const row = await world.settle(readRow(this.context, key));
    const next = change(JSON.parse(row?.text || '{}'));
    const put = [[key, typeof next === 'string' ? next : JSON.stringify(next)]] as const;
    await world.settle(commit(this.context, { unchanged: [], put, drop: [] }));
  }

  /** Returns whether the write was acknowledged. */
  async write(): Promise<boolean> {
    const key = `key-${this.writes++}`;
    const isWritten = (await this.request('PUT', `/t/acme/v1/kv/${key}`, 1))?.status === 201;
    if (isWritten) this.keys.push(key);
    return isWritten;
  }

  /** Lets time pass until the condition holds. */
  async until(condition: () => boolean, stepMs = 1): Promise<void> {
    for (let steps = 0; !condition(); steps += 1) {
      if (steps > 20_000) throw new Error(`still waiting for ${condition}`);
      await this.pass(stepMs);
    }
  }

  /**
   * The status of the member with the highest term and commit index. Reading it wakes all members.
   */
  get newest(): MemberStatus {
    const members = this.holders.map((slot) => this.group.status(slot));
    return members.sort(
      (a, b) => b.term - a.term || b.commitIndex - a.commitIndex,
    )[0] as MemberStatus;
  }

  /** The reachable slots that store any of the tenant's data. */
  get holders(): number[] {
    const { group, down } = this;
    return group.slots.filter((slot) => !down.has(slot) && StateMachine.exists(group.sql(slot)));
  }

  /**
   * Expects that the record, both member APIs and the stored data agree on these voters, and that
   * no job is left.
   */
  async expectSettled(voters: number[], regions: string[], leader?: number): Promise<void> {
    expect(this.fleet.registryKeys('due/')).toEqual([]);
    expect(this.fleet.registryKeys('failures/')).toEqual([]);
    expect(this.fleet.registryKeys('missing/')).toEqual([]);
    expect(this.fleet.registryKeys('moves/')).toEqual([]);
    expect(this.holders).toEqual(voters);
    const record = await this.record();
    expect(record).toMatchObject({ members: voters, regions, size: voters.length });
    expect([record.move, record.attention]).toEqual([undefined, undefined]);
    beginIsolate();
    const listed = (await this.request('POST', '/t/acme/v3/cluster/member/list', {}))?.json.members;
    const names = listed.map(({ name }: { name: string }) => name);
    expect(names.sort()).toEqual(voters.map((slot) => `place-${slot}`).sort());
    beginIsolate();
    const members = (await this.request('GET', '/t/acme/v1/members'))?.json;
    expect(members.voters.toSorted((a: number, b: number) => a - b)).toEqual(voters);
    expect(members).toMatchObject({ learners: [], ...(leader && { leader }) });
    const actual = members.members.map(({ region }: { region: string }) => region);
    if (regions.length === voters.length) expect(actual.sort()).toEqual(regions.toSorted());
    expect(this.keys.filter((key) => this.fleet.holderOf(key) !== 'acme')).toEqual([]);
  }
}
