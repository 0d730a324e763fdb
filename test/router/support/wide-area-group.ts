/**
 * A model of a healthy wide-area group, generated from a seed, which serves the router's requests
 * one at a time. Some slots fail or hang, and some are former members or were never members. The
 * replies and their latencies follow src/node-do/service/service.ts.
 */
import { type MemberReply, Redirect_Reason as Reason } from '../../../src/common/gen/member_pb.js';
import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import type { RequestKind } from '../../../src/group/prepare.ts';
import type { CachedGroupState } from '../../support/isolate.ts';
import { Random } from '../../support/random.ts';
import { delay, failure, hang, lost, redirect, reply, type SentRequest } from './members.ts';

const all = [1, 2, 3, 4, 5, 6, 7, 8];
const term = 3n;

/**
 * The membership that a slot outside the group reports: the current one (`current`), an earlier one,
 * or none.
 */
type Outsider = 'current' | 'outdated' | 'blank';

export class WideAreaGroup {
  readonly members: readonly number[];
  readonly leader: number;
  readonly kind: RequestKind;
  readonly isRepeatable: boolean;
  /**
   * Long enough to serve a request, and to find the leader first if the router may call the wrong
   * member.
   */
  readonly timeoutMs: number;
  /** The router's initial leader hint. Null if the router has just started. */
  readonly hint: CachedGroupState | null;
  private readonly random: Random;
  private readonly earlier: readonly number[];
  private readonly down = new Map<number, 'hangs' | 'lost'>();
  private readonly outsiders = new Map<number, Outsider>();
  private readonly oneWayMs = new Map<number, number>();
  private readonly peerLatencyMs: number;
  private readonly commitMs: number;

  constructor(seed: number) {
    this.random = new Random(seed);
    const { random } = this;
    const size = random.pick([3, 3, 5]);
    this.members = random.next() < 0.3 ? all.slice(0, size) : this.draw(size);
    this.earlier = this.draw(3);
    this.leader = random.pick(this.members);
    this.failSomeSlots((size - 1) / 2);
    const farMs = random.pick([5, 30, 100, 150]);
    for (const slot of all) this.oneWayMs.set(slot, farMs * (0.3 + random.next()));
    this.peerLatencyMs = farMs * (0.5 + random.next());
    this.commitMs = random.pick([5, 5, 50, 200]);
    const kind = random.pick(['write', 'once', 'read'] as const);
    this.kind = kind === 'read' ? 'read' : 'write';
    this.isRepeatable = kind === 'once';
    const knows = random.pick(['members', 'earlier', 'one', 'nothing'] as const);
    this.hint = knows === 'nothing' ? null : this.initialHint(knows);
    const needed = knows === 'members' ? 1.4 * this.servedMs : 2.5 * this.foundMs;
    this.timeoutMs = Math.max(random.pick([300, 1_000, 2_000, 5_000]), needed);
  }

  /** Simulates the member in the addressed slot, using the global timers. */
  async answer({ slot, request }: SentRequest): Promise<MemberReply> {
    const oneWayMs = this.oneWayMs.get(slot) ?? 0;
    await delay(oneWayMs);
    const fault = this.down.get(slot);
    if (fault === 'hangs') return hang();
    if (fault === 'lost') {
      await delay(oneWayMs);
      return lost();
    }
    const memberReply = await this.serve(slot, request, Date.now() + request.timeoutMs);
    await delay(oneWayMs);
    return memberReply;
  }

  private draw(count: number): number[] {
    const left = [...all];
    const drawn = Array.from({ length: count }, () => {
      const slot = this.random.pick(left);
      left.splice(left.indexOf(slot), 1);
      return slot;
    });
    return drawn.sort((a, b) => a - b);
  }

  /**
   * Fails some slots, but keeps a quorum with the leader, and one initial slot that knows the
   * current members.
   */
  private failSomeSlots(maxFailures: number): void {
    const { random, members, leader, down, outsiders } = this;
    const lose = (slot: number) => down.set(slot, random.pick(['hangs', 'lost'] as const));
    for (const slot of members)
      if (slot !== leader && down.size < maxFailures && random.next() < 0.7) lose(slot);
    for (const slot of all) {
      if (members.includes(slot)) continue;
      if (random.next() < 0.3) lose(slot);
      outsiders.set(slot, random.pick(['current', 'current', 'outdated', 'blank'] as const));
    }
    const knows = (slot: number) =>
      !down.has(slot) && (members.includes(slot) || outsiders.get(slot) === 'current');
    if (foundingSlots.some(knows)) return;
    const slot = random.pick(foundingSlots);
    down.delete(slot);
    outsiders.set(slot, 'current');
  }

  private initialHint(knows: 'members' | 'earlier' | 'one'): CachedGroupState {
    const { random } = this;
    const slots = { members: this.members, earlier: this.earlier, one: [] }[knows];
    return {
      place: random.pick(slots.length > 0 ? slots : all),
      term: random.pick([2n, term]),
      places: slots,
      suspect: random.next() < 0.5,
    };
  }

  /** The time that the leader needs to reach a quorum. */
  private get quorumMs(): number {
    return 2 * this.peerLatencyMs + this.commitMs;
  }

  private get servedMs(): number {
    return 2 * (this.oneWayMs.get(this.leader) ?? 0) + this.quorumMs + 2 * this.commitMs;
  }

  private get foundMs(): number {
    const farthestMs = Math.max(...this.members.map((slot) => this.oneWayMs.get(slot) ?? 0));
    const lookupMs = 2 * farthestMs + 2 * this.peerLatencyMs + this.quorumMs;
    return Math.max(lookupMs, 2 * this.peerLatencyMs + this.servedMs);
  }

  private async serve(
    slot: number,
    request: SentRequest['request'],
    deadline: number,
  ): Promise<MemberReply> {
    const { members, leader, quorumMs, peerLatencyMs } = this;
    const outsider = this.outsiders.get(slot);
    if (outsider !== undefined) {
      const known = { current: members, outdated: this.earlier, blank: [] }[outsider];
      return redirect(Reason.NOT_BORN, 0, { places: [...known] });
    }
    if (slot === leader) return this.lead(request, deadline);
    if (request.readHere && !request.mayPropose) {
      const isServed = await within(2 * peerLatencyMs + quorumMs, deadline);
      return isServed ? this.served(slot) : failure('Timeout');
    }
    const redirectToLeader = (confirmed: boolean) =>
      redirect(Reason.NOT_LEADER, leader, { term, confirmed, places: [...members] });
    if (request.suspectTerm === undefined) return redirectToLeader(false);
    if (!(await within(2 * peerLatencyMs + quorumMs, (Date.now() + deadline) / 2)))
      return redirectToLeader(false);
    const isProbe = this.kind === 'write' && !request.mayPropose;
    if (isProbe) return redirectToLeader(true);
    const isRelayed = await within(2 * peerLatencyMs, deadline);
    if (isRelayed) return this.lead(request, deadline);
    return request.mayPropose ? failure('OutcomeUnknown', true) : redirect(Reason.NO_LEADER);
  }

  private async lead(request: SentRequest['request'], deadline: number): Promise<MemberReply> {
    const { leader, members, kind, quorumMs, commitMs } = this;
    const isPing = request.op.case === 'ping';
    if (request.mayPropose) {
      const isServed = await within(quorumMs + commitMs, deadline);
      return isServed ? this.served(leader) : failure('OutcomeUnknown', true);
    }
    if (kind === 'write' && !isPing)
      return redirect(Reason.NOT_LEADER, leader, { term, confirmed: true, places: [...members] });
    return (await within(quorumMs, deadline)) ? this.served(leader) : failure('Timeout');
  }

  private served(slot: number): MemberReply {
    const role = slot === this.leader ? 'leader' : 'follower';
    const value = new Uint8Array();
    return reply({ outcome: { case: 'response', value }, servedBy: { place: slot, role, term } });
  }
}

/** Waits for `ms` or until the deadline. Returns false if the deadline came first. */
async function within(ms: number, deadline: number): Promise<boolean> {
  const leftMs = Math.max(0, deadline - Date.now());
  await delay(Math.min(ms, leftMs));
  return ms <= leftMs;
}
