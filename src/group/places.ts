/**
 * What one request knows about the group's places: which one it calls next, and which hint it
 * leaves.
 *
 * Members come first, then the founding places, because some of those always know where the group
 * is (docs/decisions/membership.md). No place is called again before all others were called.
 * Requests of one tenant run concurrently, so a request replaces another one's hint only if it
 * knows more.
 */
import { foundingPlaces } from '../api/limits.ts';
import { furtherPlaces, reachableFirst } from '../api/node-list.ts';
import type { Ask } from './answer.ts';
import { groupSize } from './env.ts';
import { type Group, type Hint, isAway, moveToEnd } from './group.ts';

/** How many places are remembered for one group. */
const placesMax = 16;

export class Places {
  /** The highest term that the request has heard of. */
  term: bigint;
  /** The hint that it began with, or has left itself. */
  private hint: Hint | null;
  /** The members that replies have named, those of the newest reply first. */
  private members: readonly number[];
  private readonly ask: Ask;
  private readonly group: Group;
  /** The places that this request has called, in order. */
  private readonly asked = new Set<number>();
  /** The places with a call in flight. */
  private readonly open = new Set<number>();
  /** The members that were named by the last place which its group has left. */
  private successors: readonly number[] = [];
  /** A member has replied for the group, so the founding places are not needed to locate it. */
  private isFound = false;

  constructor(ask: Ask, group: Group, hint: Hint | null) {
    this.ask = ask;
    this.group = group;
    this.hint = hint;
    this.term = hint?.term ?? 0n;
    this.members = hint?.places ?? [];
  }

  noteAsked(place: number): void {
    moveToEnd(this.asked, place);
    this.open.add(place);
  }

  noteAnswer(place: number): void {
    this.open.delete(place);
  }

  wasAsked(place: number): boolean {
    return this.asked.has(place);
  }

  isOpen(place: number): boolean {
    return this.open.has(place);
  }

  /** The place has recently failed to reply, or has a call in flight. */
  isSilent(place: number): boolean {
    return this.open.has(place) || isAway(this.group, place);
  }

  noteFound(): void {
    this.isFound = true;
  }

  /**
   * A member that lags may name members that are all dead by now. So the others are kept, unless a
   * quorum confirms the new ones.
   */
  learn(named: readonly number[], isConfirmed = false): void {
    if (named.length === 0) return;
    this.members = [...new Set([...named, ...(isConfirmed ? [] : this.members)])].slice(
      0,
      placesMax,
    );
  }

  /**
   * Picks one of the members named by a place that its group has left, or null if all were called.
   * If no member is known at all, it picks place 1, because only that place founds a group.
   */
  successor(said: readonly number[]): number | null {
    const named = said.length > 0 || this.members.length > 0 ? said : foundingPlaces.slice(0, 1);
    const next = this.byLastAsked(named).find((place) => !this.asked.has(place));
    if (next === undefined) return null;
    this.successors = named;
    return next;
  }

  /** The next place to call, or null if every candidate has a call in flight. */
  after(from: number): number | null {
    const { group, members, successors } = this;
    const { env, tenant } = this.ask;
    const known = members.length > 0 ? members : foundingPlaces.slice(0, groupSize(env));
    const knowing = this.isFound ? [] : [...foundingPlaces, ...furtherPlaces(env)];
    const all = [...successors, ...known, ...knowing].filter((place) => place !== from);
    const silent = new Set(all.filter((place) => isAway(group, place)));
    const [next = null] = this.byLastAsked(reachableFirst(env, tenant, all, silent));
    return next ?? (this.open.has(from) ? null : from);
  }

  /** The request began with this hint, or has left it. */
  isOwn(hint: Hint): boolean {
    return hint === this.hint;
  }

  /** Follows a hint of another request. */
  take(hint: Hint): void {
    this.hint = hint;
    this.learn(hint.places);
  }

  /**
   * `via` has replied that `leader` leads. If the router recently failed to reach the leader,
   * requests are relayed through `via`. With `isOwn`, this request follows the new hint too.
   */
  found(via: number, leader: number, term: bigint, isOwn: boolean): void {
    const { group, members, successors } = this;
    const known = group.hint;
    // Others have found a newer leader while this answer was on its way.
    if (known && known !== this.hint && !known.suspect && known.term > term) return;
    if (group.tried.size > 0) group.tried.clear();
    const suspect = leader !== via && (group.contacts.get(leader)?.waitedMs ?? 0) > 0;
    const place = suspect && isAway(group, leader) ? via : leader;
    // The place that led here knew the members. Those that were named before are of no use.
    const places = successors.includes(leader) ? successors : members;
    if (known?.place !== place || known.term !== term || known.suspect !== suspect)
      group.hint = { place, term, places, suspect };
    if (isOwn) this.hint = group.hint;
  }

  /** Later requests begin at `place`, unless another one has found a leader. */
  leaveHint(place: number, suspect: boolean): void {
    const { group, term, members } = this;
    const known = group.hint;
    if (known && known !== this.hint && !(known.suspect && suspect)) return;
    this.hint = { place, term, places: members, suspect };
    group.hint = this.hint;
  }

  /** Places that this request has not called come first, then the least recently called ones. */
  private byLastAsked(places: readonly number[]): number[] {
    const asked = [...this.asked];
    const tried = [...this.group.tried];
    return [...new Set(places)]
      .filter((place) => !this.open.has(place))
      .sort((a, b) => asked.indexOf(a) - asked.indexOf(b) || tried.indexOf(a) - tried.indexOf(b));
  }
}
