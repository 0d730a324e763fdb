/**
 * A fleet in which the test runs the jobs and sends the reports itself, and can see and intercept every call
 * from the router to a member. Calls take no time, and the registry has one member, which makes it cheaper.
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import * as v from 'valibot';
import { onTestFinished, vi } from 'vitest';
import {
  ChangeMembershipSchema,
  MemberReplySchema,
  MemberRequestSchema,
} from '../../src/common/gen/member_pb.js';
import {
  type MemberStatus,
  memberName,
  memberPaths,
  systemTenant,
  type TenantId,
} from '../../src/common/protocol/member.ts';
import { runDueJobs } from '../../src/control/runner.ts';
import { adminRoutes } from '../../src/router/admin/table.ts';
import { type FakeMembers, fakeMembers } from '../router/support/members.ts';
import { beginIsolate } from '../support/isolate.ts';
import { InvocationMeter } from '../support/platform-limits.ts';
import { restoreClock } from '../support/real-clock.ts';
import { createRouter } from '../support/router.ts';
import type { AnyEnv } from '../support/routing.ts';
import { Fleet, type FleetOptions, type JsonResponse } from './fleet.ts';

const app = createRouter();
const startMs = Date.parse('2026-12-22T10:20:00Z');
/** The current test's latest fleet. The next one continues at its time, with other group ids. */
let latest: ManualFleet | null = null;

export type AdminClient = (
  method: string,
  path: string,
  body?: unknown,
  headers?: Record<string, string>,
) => Promise<JsonResponse & { readonly headers: Headers }>;

export class ManualFleet extends Fleet {
  /** The router's view of the members: its env, the calls that it has made, and the hooks. */
  readonly fake: FakeMembers;
  /** The slots that have been wiped, as `tenant/slot`. */
  readonly wiped = new Set<string>();
  private readonly isRealTime: boolean;

  constructor(vars: Partial<AnyEnv> = {}, { groups, isRealTime = false }: FleetOptions = {}) {
    const seed = (latest?.world.seed ?? 0) + 1;
    super(seed, {}, { groups: { latencyMs: () => 0, doChores: undefined, ...groups }, isRealTime });
    this.isRealTime = isRealTime;
    this.world.now = isRealTime ? Date.now() : (latest?.world.now ?? startMs);
    if (latest === null) {
      beginIsolate();
      onTestFinished(leaveVirtualTime);
    }
    latest = this;
    const closed = { OPEN_DEFAULT: 'false', OPEN_TENANTS: 'false', API_TOKEN: 'secret' };
    this.fake = fakeMembers(
      async ({ tenant, slot, request }) => {
        const sized = tenant === systemTenant ? { ...request, groupSize: 1 } : request;
        const body = toBinary(MemberRequestSchema, sized);
        const response = await this.send(
          memberName(tenant as TenantId, slot),
          memberPaths.client,
          body,
        );
        return fromBinary(MemberReplySchema, new Uint8Array(await response.arrayBuffer()));
      },
      { ...closed, ...vars },
    );
    this.fake.onOtherRequest = (name, path, body) => {
      if (path === memberPaths.wipe) this.wiped.add(name);
      return this.send(name, path, body);
    };
  }

  private send(name: string, path: string, body: Uint8Array): Promise<Response> {
    const { RAFT_NODE } = this.envFor(() => new InvocationMeter(0));
    const init = { method: 'POST', body: body as Uint8Array<ArrayBuffer> };
    if (this.isRealTime) this.world.now = Math.max(this.world.now, Date.now());
    const response = RAFT_NODE.get(RAFT_NODE.idFromName(name)).fetch(path, init);
    return this.isRealTime ? this.world.settle(response) : response;
  }

  /** Advances time until the work is done. */
  run<T>(work: T | Promise<T>): Promise<T> {
    return this.isRealTime ? Promise.resolve(work) : this.world.settle(Promise.resolve(work));
  }

  /** Sets the clock forward. Events that have become due run with the next call. */
  skip(ms: number): void {
    this.world.now += ms;
  }

  runJobs(env: AnyEnv = this.fake.env): Promise<void> {
    return this.run(runDueJobs(env, new Map()));
  }

  /** Sends requests as the operator, and checks each response against the table of routes. */
  client(env: AnyEnv = this.fake.env): AdminClient {
    const sendRequest: AdminClient = async (method, path, body, headers) => {
      const init = {
        method,
        headers: { authorization: 'Bearer secret', ...headers },
        ...(body !== undefined && { body: JSON.stringify(body) }),
      };
      const response = await app.request(path, init, env);
      const text = await response.text();
      const json = text === '' ? null : JSON.parse(text);
      const route = adminRoutes.find(
        (candidate) => candidate.method === method && matchesPath(candidate.path, path),
      );
      const schema = route?.responses[response.status]?.['application/json'];
      if (schema) v.parse(schema, json);
      return { status: response.status, json, headers: response.headers };
    };
    return (...args) => this.run(sendRequest(...args));
  }

  /** The ids of the groups that have members, including the registry. */
  createdGroups(): string[] {
    return [...this.groups.keys()].filter((id) => this.membersOf(id).length > 0);
  }

  /** According to the member with the newest state. */
  voters(id: string): number[] {
    return this.membersOf(id)[0]?.voters.toSorted((a, b) => a - b) ?? [];
  }

  private membersOf(id: string): MemberStatus[] {
    const group = this.group(id);
    const all = group.slots.map((slot) => group.status(slot));
    return all.filter(({ born }) => born).sort((a, b) => b.appliedIndex - a.appliedIndex);
  }

  /** Changes the members at the leader, without notifying the registry. */
  async changeVoters(id: string, voters: number[]): Promise<void> {
    const group = this.group(id);
    const value = create(ChangeMembershipSchema, { voters, stepwise: true });
    const op = { case: 'changeMembership', value } as const;
    const { outcome } = await this.run(group.request(group.leader() ?? 1, op, { operator: true }));
    if (outcome.case === 'failure') throw new Error(outcome.value.error);
  }

  /** The calls to members outside the registry. */
  tenantCalls(): string[] {
    const { sent, otherRequests: others } = this.fake;
    return [
      ...sent.filter(({ tenant }) => tenant !== systemTenant).map(({ tenant }) => tenant),
      ...others.filter((name) => !name.startsWith(systemTenant)),
    ];
  }
}

export function leaveVirtualTime(): void {
  latest = null;
  restoreClock();
  vi.restoreAllMocks();
  vi.unstubAllGlobals();
}

function matchesPath(pattern: string, path: string): boolean {
  return new RegExp(`^${pattern.replace(/\{\w+\}/, '[^/]+')}$`).test(path.replace(/\?.*/, ''));
}
