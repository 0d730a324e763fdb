/**
 * What one request knows of the group's places: which one it asks next, and which hint it leaves.
 *
 * Members come first, then the founding places, because some of those always know where the group
 * lives (docs/decisions/membership.md). No place is asked again before all others were asked.
 * Requests of one tenant run side by side, so a request replaces another one's hint only if it knows
 * more.
 */
import { foundingPlaces } from '../api/limits.ts';
import { furtherPlaces, reachableFirst } from '../api/node-list.ts';
import type { Ask } from './answer.ts';
import { groupSize } from './env.ts';
import { type Group, type Hint, isAway, moveToEnd } from './group.ts';

/** Places that are remembered of one group. */
const placesMax = 16;

export class Places {
  /** The highest term that the request has heard of. */
  term: bigint;
  /** The hint that it began with, or has left itself. */
  private hint: Hint | null;
  /** The members that anybody has named, those of the newest answer first. */
  private members: readonly number[];
  private readonly ask: Ask;
  private readonly group: Group;
  /** The places that this request has asked, the last one last. */
  private readonly asked = new Set<number>();
  /** Those that have yet to answer. */
  private readonly open = new Set<number>();
  /** The members that were named by the last place which its group has left. */
  private successors: readonly number[] = [];
  /** A member has answered for the group, so nobody has to be asked where the group is. */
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

  /** The place has been silent for the router, or is silent at the moment. */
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
   * One of those that are named by a place which its group has left. Null: all were asked. Nobody is
   * named: only place 1 founds a group.
   */
  successor(said: readonly number[]): number | null {
    const named = said.length > 0 || this.members.length > 0 ? said : foundingPlaces.slice(0, 1);
    const next = this.byLastAsked(named).find((place) => !this.asked.has(place));
    if (next === undefined) return null;
    this.successors = named;
    return next;
  }

  /** Null: all others have yet to answer. */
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
   * `via` has answered, and `leader` leads. If the router could not reach that one a moment ago,
   * requests go on through `via`. `isOwn`: this request itself follows the hint.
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

  /** Places that this request has not asked come first, then those that it asked the longest ago. */
  private byLastAsked(places: readonly number[]): number[] {
    const asked = [...this.asked];
    const tried = [...this.group.tried];
    return [...new Set(places)]
      .filter((place) => !this.open.has(place))
      .sort((a, b) => asked.indexOf(a) - asked.indexOf(b) || tried.indexOf(a) - tried.indexOf(b));
  }
}
