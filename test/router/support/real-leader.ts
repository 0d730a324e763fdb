/**
 * Real members as scripts for `fakeMembers`, so that a test can put faults in front of them.
 *
 * Their clock follows `Date`, and they take only microtasks to respond, so they work with fake timers too.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { beforeEach, vi } from 'vitest';
import { BackupOpenedSchema } from '../../../src/common/gen/backup_pb.js';
import { MemberRepliesSchema, MemberRequestsSchema } from '../../../src/common/gen/batch_pb.js';
import {
  type MemberReply,
  MemberReplySchema,
  type MemberRequest,
  MemberRequestSchema,
} from '../../../src/common/gen/member_pb.js';
import { RangeRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { protocolVersion } from '../../../src/common/protocol/limits.ts';
import type { MemberStatus } from '../../../src/common/protocol/member.ts';
import { drain } from '../../../src/kv/reads/range.ts';
import type { StateMachine } from '../../../src/kv/state-machine.ts';
import { text } from '../../kv/support.ts';
import { Cluster, type ClusterOptions, type Instance } from '../../sim/cluster.ts';
import { machineAt } from '../../sim/support.ts';
import type { Script } from './members.ts';

/** Well within a member's queue of proposals. */
const batchSize = 1_000;

/** Stops `Date` for each test of the file, so that leases keep their TTL until a test moves it. */
export function useFrozenClock(now?: number): void {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ['Date'], ...(now !== undefined && { now }) });
    return () => vi.useRealTimers();
  });
}

export interface GroupOptions extends ClusterOptions {
  /** Replaces `Date.now` as the members' clock. */
  readonly now?: () => number;
}

/**
 * A group with a real member in each slot. The first request creates the group, with the size that
 * it specifies.
 */
export class RealGroup {
  readonly cluster: Cluster;
  private readonly now: () => number;

  constructor({ now = () => Date.now(), ...options }: GroupOptions = {}) {
    this.now = now;
    this.cluster = new Cluster({ latencyMs: () => 0, ...options });
    this.cluster.world.now = now();
  }

  async serve(slot: number, request: MemberRequest): Promise<MemberReply> {
    const body = toBinary(MemberRequestSchema, request);
    const reply = await this.call(slot, ({ member }) => member.onClient(body));
    return fromBinary(MemberReplySchema, reply);
  }

  /** Responds to the requests that `fakeMembers` passes to `onOtherRequest`. */
  fetch(slot: number, url: string, body: Uint8Array): Promise<Response> {
    const request = new Request(url, { method: 'POST', body: body as BodyInit });
    return this.call(slot, ({ dispatcher }) => dispatcher.respond(url, request));
  }

  /** The status of each member, starting with the one that has applied the most. */
  get members(): MemberStatus[] {
    const slots = new Set(this.cluster.traffic.map(({ to }) => to));
    const all = [...slots].map((slot) => this.cluster.status(slot));
    return all.filter(({ born }) => born).sort((a, b) => b.appliedIndex - a.appliedIndex);
  }

  /** The state of the member that has applied the most, for reading. */
  get machine(): StateMachine {
    const [newest] = this.members;
    if (!newest) throw new Error('the group has no members');
    return machineAt(this.cluster, newest.place);
  }

  keys(): string[] {
    if (this.members.length === 0) return [];
    const all = create(RangeRequestSchema, { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) });
    const found = drain(this.machine.range(all));
    if (!found.ok) throw new Error(found.error);
    return found.response.kvs.map(({ key }) => text(key));
  }

  /** Runs the next event if it is due, and returns whether there was one. */
  runDueEvent(): Promise<boolean> {
    return this.runEvent(Math.max(this.cluster.world.now, this.now()));
  }

  protected async call<T>(to: number, serve: (instance: Instance) => Promise<T>): Promise<T> {
    const { cluster } = this;
    const { world } = cluster;
    // Events that became due since the last request, such as a lease expiry, run first.
    while (await this.runDueEvent());
    const reply = cluster.carry({ from: 0, to, path: 'client', envelope: null, depth: 1 }, serve);
    let isSettled = false;
    const settle = () => {
      isSettled = true;
    };
    reply.then(settle, settle);
    // Time passes only if a member waits for a timer of its own.
    for (let ms = 0; !isSettled; ms = (await this.runEvent(world.now + ms)) ? 0 : ms + 1);
    return reply;
  }

  /** Returns whether an event was due by then. */
  private async runEvent(untilMs: number): Promise<boolean> {
    const hasRun = this.cluster.world.runUntil(
      untilMs,
      () => {},
      () => true,
    );
    // From a microtask, the next tick runs only when no microtask is left.
    await undefined;
    await new Promise((resolve) => process.nextTick(resolve));
    return hasRun;
  }
}

/** A single-member group that responds for every slot. */
export class RealLeader extends RealGroup {
  readonly script: Script = async ({ request, slot }) => {
    const reply = await this.serve(1, { ...request, groupSize: 1 });
    if (reply.servedBy) Object.assign(reply.servedBy, { place: slot, places: [] });
    return reply;
  };

  /** Creates the group, or wakes its member. */
  async start(): Promise<void> {
    const value = create(RangeRequestSchema, { key: Uint8Array.of(0) });
    await this.request({ case: 'range', value });
  }

  /** Proposes commands one after another, and throws if one is refused. */
  async apply(commands: readonly Uint8Array[], more: Partial<MemberRequest> = {}): Promise<void> {
    for (const value of commands)
      throwIfRefused(await this.request({ case: 'command', value }, more));
  }

  /** Proposes commands in batches, as a router does for concurrent clients. */
  async applyTogether(commands: readonly Uint8Array[]): Promise<void> {
    for (let from = 0; from < commands.length; from += batchSize) {
      const requests = commands.slice(from, from + batchSize).map((value) => {
        const request = { ...requestFor({ case: 'command', value }), groupSize: 1 };
        return toBinary(MemberRequestSchema, request);
      });
      const body = toBinary(MemberRequestsSchema, create(MemberRequestsSchema, { requests }));
      const bytes = await this.call(1, ({ member }) => member.onClients(body));
      for (const reply of fromBinary(MemberRepliesSchema, bytes).replies)
        throwIfRefused(fromBinary(MemberReplySchema, reply));
    }
  }

  request(op: MemberRequest['op'], more: Partial<MemberRequest> = {}): Promise<MemberReply> {
    return this.serve(1, { ...requestFor(op), groupSize: 1, ...more });
  }
}

/** Makes a tenant's snapshots claim a size of 1 GiB, so that it gets incremental backups. */
export function withLargeDatabase(script: Script): Script {
  return async (sent) => {
    const reply = await script(sent);
    const { outcome } = reply;
    if (sent.request.op.case === 'backupOpen' && outcome.case === 'response') {
      const opened = fromBinary(BackupOpenedSchema, outcome.value);
      outcome.value = toBinary(BackupOpenedSchema, { ...opened, aboutBytes: 2n ** 30n });
    }
    return reply;
  };
}

function throwIfRefused({ outcome }: MemberReply): void {
  if (outcome.case !== 'response') throw new Error(`refused: ${JSON.stringify(outcome.value)}`);
}

function requestFor(op: MemberRequest['op']): MemberRequest {
  const fields = { protocol: protocolVersion, op, mayPropose: true, timeoutMs: 5_000 };
  return create(MemberRequestSchema, fields);
}
