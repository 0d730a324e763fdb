/**
 * A group that is well and leads itself, drawn from a seed, as one request of the router after the other meets it: far
 * places, some of which are lost or hang, and some that the group has left or never was at. What members say, and how long
 * that takes them, follows src/node-do/service/service.ts.
 */
import { type MemberReply, Redirect_Reason as Reason } from '../../../src/api/gen/member_pb.js';
import { foundingPlaces } from '../../../src/api/limits.ts';
import type { AskKind } from '../../../src/group/call.ts';
import type { Belief } from '../../support/isolate.ts';
import { Random } from '../../support/random.ts';
import { failure, hang, lost, passing, redirect, reply, type Sent } from './members.ts';

const all = [1, 2, 3, 4, 5, 6, 7, 8];
const term = 3n;

/** What a place outside of the group says of it: who the members are, who they were once, or nothing. */
type Outsider = 'told' | 'outdated' | 'blank';

export class FarGroup {
  readonly members: readonly number[];
  readonly leader: number;
  readonly kind: AskKind;
  readonly isRepeatable: boolean;
  /** A member can serve a request in it, and look for the leader before if the router may come to the wrong one. */
  readonly timeoutMs: number;
  /** What the router believes at first; null: it has just started. */
  readonly hint: Belief | null;
  private readonly random: Random;
  private readonly earlier: readonly number[];
  private readonly down = new Map<number, 'hangs' | 'lost'>();
  private readonly outsiders = new Map<number, Outsider>();
  private readonly wayMs = new Map<number, number>();
  private readonly betweenMs: number;
  private readonly commitMs: number;

  constructor(seed: number) {
    this.random = new Random(seed);
    const { random } = this;
    const size = random.pick([3, 3, 5]);
    this.members = random.next() < 0.3 ? all.slice(0, size) : this.draw(size);
    this.earlier = this.draw(3);
    this.leader = random.pick(this.members);
    this.loseSome((size - 1) / 2);
    const farMs = random.pick([5, 30, 100, 150]);
    for (const place of all) this.wayMs.set(place, farMs * (0.3 + random.next()));
    this.betweenMs = farMs * (0.5 + random.next());
    this.commitMs = random.pick([5, 5, 50, 200]);
    const kind = random.pick(['write', 'once', 'read'] as const);
    this.kind = kind === 'read' ? 'read' : 'write';
    this.isRepeatable = kind === 'once';
    const knows = random.pick(['members', 'earlier', 'one', 'nothing'] as const);
    this.hint = knows === 'nothing' ? null : this.believed(knows);
    const needed = knows === 'members' ? 1.4 * this.servedMs : 2.5 * this.foundMs;
    this.timeoutMs = Math.max(random.pick([300, 1_000, 2_000, 5_000]), needed);
  }

  /** What the member at that place does, on the clock of the globals. */
  async answer({ place, request }: Sent): Promise<MemberReply> {
    const wayMs = this.wayMs.get(place) ?? 0;
    await passing(wayMs);
    const fate = this.down.get(place);
    if (fate === 'hangs') return hang();
    if (fate === 'lost') {
      await passing(wayMs);
      return lost();
    }
    const said = await this.serve(place, request, Date.now() + request.timeoutMs);
    await passing(wayMs);
    return said;
  }

  private draw(count: number): number[] {
    const left = [...all];
    const drawn = Array.from({ length: count }, () => {
      const place = this.random.pick(left);
      left.splice(left.indexOf(place), 1);
      return place;
    });
    return drawn.sort((a, b) => a - b);
  }

  /** A quorum is left with the leader, and one founding place that knows where the group is. */
  private loseSome(most: number): void {
    const { random, members, leader, down, outsiders } = this;
    const lose = (place: number) => down.set(place, random.pick(['hangs', 'lost'] as const));
    for (const place of members)
      if (place !== leader && down.size < most && random.next() < 0.7) lose(place);
    for (const place of all) {
      if (members.includes(place)) continue;
      if (random.next() < 0.3) lose(place);
      outsiders.set(place, random.pick(['told', 'told', 'outdated', 'blank'] as const));
    }
    const knows = (place: number) =>
      !down.has(place) && (members.includes(place) || outsiders.get(place) === 'told');
    if (foundingPlaces.some(knows)) return;
    const place = random.pick(foundingPlaces);
    down.delete(place);
    outsiders.set(place, 'told');
  }

  private believed(knows: 'members' | 'earlier' | 'one'): Belief {
    const { random } = this;
    const places = { members: this.members, earlier: this.earlier, one: [] }[knows];
    return {
      place: random.pick(places.length > 0 ? places : all),
      term: random.pick([2n, term]),
      places,
      suspect: random.next() < 0.5,
    };
  }

  /** Until the leader has heard of a quorum. */
  private get quorumMs(): number {
    return 2 * this.betweenMs + this.commitMs;
  }

  private get servedMs(): number {
    return 2 * (this.wayMs.get(this.leader) ?? 0) + this.quorumMs + 2 * this.commitMs;
  }

  private get foundMs(): number {
    const farthestMs = Math.max(...this.members.map((place) => this.wayMs.get(place) ?? 0));
    const lookedMs = 2 * farthestMs + 2 * this.betweenMs + this.quorumMs;
    return Math.max(lookedMs, 2 * this.betweenMs + this.servedMs);
  }

  private async serve(
    place: number,
    request: Sent['request'],
    deadline: number,
  ): Promise<MemberReply> {
    const { members, leader, quorumMs, betweenMs } = this;
    const outsider = this.outsiders.get(place);
    if (outsider !== undefined) {
      const known = { told: members, outdated: this.earlier, blank: [] }[outsider];
      return redirect(Reason.NOT_BORN, 0, { places: [...known] });
    }
    if (place === leader) return this.lead(request, deadline);
    if (request.readHere && !request.mayPropose) {
      const isServed = await within(2 * betweenMs + quorumMs, deadline);
      return isServed ? this.served(place) : failure('Timeout');
    }
    const named = (confirmed: boolean) =>
      redirect(Reason.NOT_LEADER, leader, { term, confirmed, places: [...members] });
    if (request.suspectTerm === undefined) return named(false);
    if (!(await within(2 * betweenMs + quorumMs, (Date.now() + deadline) / 2))) return named(false);
    const isProbe = this.kind === 'write' && !request.mayPropose;
    if (isProbe) return named(true);
    const isRelayed = await within(2 * betweenMs, deadline);
    if (isRelayed) return this.lead(request, deadline);
    return request.mayPropose ? failure('OutcomeUnknown', true) : redirect(Reason.NO_LEADER);
  }

  private async lead(request: Sent['request'], deadline: number): Promise<MemberReply> {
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

  private served(place: number): MemberReply {
    const role = place === this.leader ? 'leader' : 'follower';
    const value = new Uint8Array();
    return reply({ outcome: { case: 'response', value }, servedBy: { place, role, term } });
  }
}

/** False: the deadline came before. */
async function within(ms: number, deadline: number): Promise<boolean> {
  const leftMs = Math.max(0, deadline - Date.now());
  await passing(Math.min(ms, leftMs));
  return ms <= leftMs;
}
