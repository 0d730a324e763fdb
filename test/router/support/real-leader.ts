/**
 * A real group of one member, as a script for `fakeMembers`. It responds at whichever place is called, so a
 * test can put faults in front of it.
 *
 * Its clock follows `Date`, and it takes only microtasks to respond, so it works with fake timers too.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { beforeEach, vi } from 'vitest';
import {
  type MemberReply,
  MemberReplySchema,
  type MemberRequest,
  MemberRequestSchema,
} from '../../../src/api/gen/member_pb.js';
import { RangeRequestSchema } from '../../../src/api/gen/rpc_pb.js';
import { protocolVersion } from '../../../src/api/limits.ts';
import { drain } from '../../../src/kv/reads/range.ts';
import type { StateMachine } from '../../../src/kv/state-machine.ts';
import { text } from '../../kv/support.ts';
import { Cluster, type ClusterOptions } from '../../sim/cluster.ts';
import { machineAt } from '../../sim/support.ts';
import type { Script } from './members.ts';

/** More than any chain of promises between two events of a member. */
const microtasksPerEvent = 60;

/** Stops `Date` for each test of the file, so that leases keep their TTL until a test moves it. */
export function stopsTheClock(now?: number): void {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ['Date'], ...(now !== undefined && { now }) });
    return () => vi.useRealTimers();
  });
}

export class RealLeader {
  readonly cluster: Cluster;

  constructor(options: ClusterOptions = {}) {
    this.cluster = new Cluster({ size: 1, latencyMs: () => 0, ...options });
    this.cluster.world.now = Date.now();
  }

  readonly script: Script = async ({ request, place }) => {
    const reply = await this.serve(request);
    if (reply.servedBy) Object.assign(reply.servedBy, { place, places: [] });
    return reply;
  };

  /** Proposes commands one after another, and throws if one is refused. */
  async apply(commands: readonly Uint8Array[], more: Partial<MemberRequest> = {}): Promise<void> {
    for (const value of commands) {
      const op = { case: 'command', value } as const;
      const base = { protocol: protocolVersion, op, mayPropose: true, timeoutMs: 5_000 };
      const { outcome } = await this.serve(Object.assign(create(MemberRequestSchema, base), more));
      if (outcome.case !== 'response') throw new Error(`refused: ${JSON.stringify(outcome.value)}`);
    }
  }

  /** The member's state, for reading. */
  get machine(): StateMachine {
    return machineAt(this.cluster, 1);
  }

  keys(): string[] {
    const all = create(RangeRequestSchema, { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) });
    const found = drain(this.machine.range(all));
    if (!found.ok) throw new Error(found.error);
    return found.response.kvs.map(({ key }) => text(key));
  }

  private async serve(request: MemberRequest): Promise<MemberReply> {
    const { cluster } = this;
    const { world } = cluster;
    // What was due since the last request, such as the expiry of a lease, comes first.
    while (await this.runEvent(Math.max(world.now, Date.now())));
    const body = toBinary(MemberRequestSchema, { ...request, groupSize: 1 });
    const reply = cluster.deliver(0, 1, 'client', body);
    let isSettled = false;
    const settle = () => {
      isSettled = true;
    };
    reply.then(settle, settle);
    // Time passes only if the member waits for a timer of its own.
    for (let ms = 0; !isSettled; ms = (await this.runEvent(world.now + ms)) ? 0 : ms + 1);
    return fromBinary(MemberReplySchema, await reply);
  }

  /** Returns whether an event was due by then. */
  private async runEvent(untilMs: number): Promise<boolean> {
    const hasRun = this.cluster.world.runUntil(
      untilMs,
      () => {},
      () => true,
    );
    for (let ticks = 0; ticks < microtasksPerEvent; ticks += 1) await undefined;
    return hasRun;
  }
}
