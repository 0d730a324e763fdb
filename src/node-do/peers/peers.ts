/**
 * Sends messages to the other members, and relays client requests. Each call carries one envelope
 * with everything that is queued for its peer.
 *
 * The platform allows an object six calls that wait for headers. Relays use at most two of them
 * (consensus rule 14). Each peer can always be called, so a hung leader cannot keep this member
 * from campaigning. The quorum must be reachable with the remaining calls, so unresponsive members
 * and learners have their own limits. The least recently called peer goes first.
 *
 * Messages that cannot be sent yet wait in the peer's outbox for the next envelope. The core limits
 * their number. Large messages also wait for capacity on the link, and messages without data
 * overtake them (src/node-do/peers/README.md).
 *
 * Only a late reply distinguishes a slow peer from a dead one. A few calls are therefore patient:
 * they stay open after their timeout, while the next call is sent beside them.
 */

import { slowRoundTripMs } from '../../common/protocol/limits.ts';
import { transferMs } from '../../raft/reply-timeouts.ts';
import type { Links, MemberId, Message } from '../../raft/types.ts';
import type { Counters } from '../counters.ts';
import { slotOf } from '../ids.ts';
import { Link, largeBytes, slowestMs } from '../network/link.ts';
import type { Clock, Network } from '../platform.ts';
import { farMs } from '../queues/pacing.ts';
import { dataBytes, enqueue, hasData, isCatchUp, isReply } from './outbox.ts';
import { Slowness, slackMaxMs } from './slowness.ts';
import { countRoundTrip, hasResponded, newTraffic, type Traffic } from './traffic.ts';

const callsMax = 6;
const relaysMax = 2;
/** The total for all peers that did not respond to their last call. */
const unresponsiveCallsMax = 3;
/** Learners leave one call free for each other voter, up to this many. */
const votersCallsMax = 3;
/** The limit for a nearby peer. More calls would do the same work at a higher price. */
const nearCallsMax = 2;
const callTimeoutMs = 1_000;
/** This leaves one of the unresponsive peers' calls for finding out that a peer is back. */
const patientCallsMax = unresponsiveCallsMax - 1;
/** Every supported link carries a shorter message well within that timeout. */
const tinyBytes = 1_024;
/**
 * How long a timed-out transfer excuses a peer for not responding. The repair alarm takes over
 * after that.
 */
const excusedMaxMs = 45_000;
/** The same for a peer that has never responded to this instance. */
const unknownExcusedMs = 4_000;

/**
 * Workers stop a chain of calls that is deeper than 16, and an object's calls belong to its newest
 * request. So messages that would go deeper than this wait for a client request or an alarm, which
 * begin a new chain. Relays may go one level deeper, and queries to slots two.
 */
const messageDepthMax = 6;

interface Peer {
  readonly id: MemberId;
  outbox: Message[];
  readonly link: Link;
  calls: number;
  /** The number of calls in flight that carry a large message. */
  transfers: number;
  /** Until when a slow link may delay the calls in flight. */
  delayedUntil: number;
  /** Whether a timer is set to check the link's capacity again. */
  isPolling: boolean;
  isResponsive: boolean;
  /** The last response came from the peer's slot but not from the member, which is lost or cannot write. */
  isAbsent: boolean;
  /** The duration of the last successful call, or 0 if there was none. */
  roundTripMs: number;
  /**
   * The duration of the fastest small call, which is mostly network latency. It is infinite until
   * one has succeeded.
   */
  quickestMs: number;
  /** When the last response arrived, or when the first call since then was made. */
  waitingSince: number;
  respondedAt: number;
  /** When the patient call in flight would have timed out. Null if there is none. */
  overdueAt: number | null;
  /** How many small calls in a row were slow, even without the commits at both ends. */
  slowCalls: number;
  readonly traffic: Traffic;
}

export interface PeerEvents {
  encode(to: MemberId, messages: readonly Message[]): Uint8Array;
  onResponse(from: MemberId, body: Uint8Array): void;
  /** For `excusedMs`, the missing response may be due to a slow link. */
  onUnreachable(peer: MemberId, excusedMs: number): void;
  group(): GroupShape;
}

/** The other members. */
export interface GroupShape {
  readonly others: number;
  readonly otherVoters: number;
  /** The number of replies that form a majority together with this member. */
  readonly repliesNeeded: number;
  isVoter(id: MemberId): boolean;
  /** Set only if this member leads a group with read leases. */
  readonly mayHoldLease?: ((id: MemberId) => boolean) | undefined;
}

export class Peers implements Pick<Links, 'windowBytes' | 'isSending' | 'busyUntil'> {
  readonly slowness: Slowness;
  /** An earlier instance found a member unreachable, so a patient call would likely keep this one awake in vain. */
  expectsSilence = false;
  private readonly platform: Clock & Network;
  private readonly counters: Counters;
  private readonly events: PeerEvents;
  private readonly peers = new Map<MemberId, Peer>();
  private calls = 0;
  private patientCalls = 0;
  private relays = 0;
  private heldBack = false;

  constructor(
    platform: Clock & Network,
    counters: Counters,
    events: PeerEvents,
    slowness = new Slowness(() => platform.now()),
  ) {
    this.slowness = slowness;
    this.platform = platform;
    this.counters = counters;
    this.events = events;
  }

  /**
   * Sends as much as the limits allow. Must be called after the turn's writes, so that the output
   * gate holds the messages.
   */
  send(messages: readonly Message[]): void {
    const touched = new Set<MemberId>();
    for (const message of messages) {
      enqueue(this.peer(message.to), message);
      touched.add(message.to);
    }
    for (const id of touched) this.flush(id);
  }

  /** Counts the bytes of a call from that peer, and of the response. */
  recordIncoming(id: MemberId, received: number, sent: number): void {
    const { traffic } = this.peer(id);
    traffic.bytesReceived += received;
    traffic.bytesSent += sent;
  }

  recordAbsence(id: MemberId, isAbsent: boolean): void {
    this.peer(id).isAbsent = isAbsent;
  }

  get traffic(): readonly (readonly [MemberId, Traffic])[] {
    return [...this.peers].map(([id, { traffic }]) => [id, traffic]);
  }

  /** A peer also counts as distant until it has responded. */
  isFar(id: MemberId): boolean {
    return this.peer(id).quickestMs >= farMs;
  }

  quickestMs(id: MemberId): number {
    return this.peer(id).quickestMs;
  }

  /** A reply that only a patient call could wait for does not count. */
  isResponsive(id: MemberId): boolean {
    const { isResponsive, roundTripMs } = this.peer(id);
    return isResponsive && roundTripMs < callTimeoutMs + this.slowness.slackMs;
  }

  /** The peers behind slow links, with their last round trips. A single slow call may have waited for a start. */
  get slowLinks(): (readonly [MemberId, number])[] {
    const slow = [...this.peers.values()].filter((peer) => peer.slowCalls > 1 && peer.isResponsive);
    return slow.map(({ id, roundTripMs }) => [id, roundTripMs]);
  }

  /** Sends an envelope without messages, for the announcements in its response. */
  ping(id: MemberId): void {
    const peer = this.peer(id);
    if (peer.calls === 0 && this.calls < this.callsLeft && !this.isTooDeep)
      this.call(peer, [], false);
  }

  windowBytes(id: MemberId): number {
    return this.peer(id).link.windowBytes;
  }

  isSending(id: MemberId): boolean {
    const { transfers, outbox } = this.peer(id);
    return transfers > 0 || dataBytes(outbox) >= largeBytes;
  }

  busyUntil(id: MemberId): number {
    const { link, isResponsive, calls, delayedUntil, outbox } = this.peer(id);
    if (!link.isSlow || !isResponsive) return Number.NEGATIVE_INFINITY;
    const inFlight = calls > 0 ? delayedUntil : Number.NEGATIVE_INFINITY;
    const queuedMs = outbox.length > 0 ? link.busyMs : 0;
    return queuedMs > 0 ? Math.max(inFlight, this.platform.now() + queuedMs) : inFlight;
  }

  get mayRelay(): boolean {
    return this.relays < relaysMax && this.platform.depth() <= messageDepthMax;
  }

  /** Whether messages are waiting for an event that begins a new chain of calls. */
  get areHeldBack(): boolean {
    return this.heldBack;
  }

  /** Called in each turn, because the turn may belong to a newer request. */
  release(): void {
    if (!this.heldBack || this.isTooDeep) return;
    this.heldBack = false;
    this.flushAll();
  }

  private get isTooDeep(): boolean {
    return this.platform.depth() >= messageDepthMax;
  }

  /** Forwards a client request to another member. Rejects if no response arrives in time. */
  async relay(slot: number, body: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    this.relays += 1;
    this.counters.requestsOut.relay += 1;
    try {
      return await this.platform.call(slot, 'client', body, timeoutMs);
    } finally {
      this.relays -= 1;
      this.flushAll();
    }
  }

  private flush(id: MemberId): void {
    const peer = this.peer(id);
    if (peer.outbox.length === 0) return;
    // A client waits for this reply, so the reply must not wait for the round that it caused
    // itself.
    let extra = peer.outbox.some(isReply) ? 1 : 0;
    if (peer.overdueAt !== null && this.platform.now() >= peer.overdueAt) {
      extra += 1;
      if (peer.respondedAt < peer.overdueAt) peer.isResponsive = false;
    }
    const isBesideTransfer = peer.transfers > 0 && peer.link.isSlow;
    if (peer.calls >= Math.max(this.limitOf(peer), isBesideTransfer ? 2 : 0) + extra) return;
    if (this.calls >= this.callsLeft || this.isOverClassLimit(peer)) return;
    if (this.isTooDeep) {
      this.heldBack = true;
      return;
    }
    const bytes = dataBytes(peer.outbox);
    // A message could overtake the transfer before it, and the peer would reject it.
    const mustWait = isBesideTransfer || (bytes >= largeBytes && !this.admit(peer, bytes));
    if (!mustWait) {
      this.call(peer, peer.outbox.splice(0), bytes >= largeBytes);
      return;
    }
    const small = peer.outbox.filter((message) => !hasData(message));
    peer.outbox = peer.outbox.filter(hasData);
    // After a failure, even an empty envelope shows whether a large one is worth sending.
    if (small.length > 0 || (!peer.isResponsive && peer.calls === 0)) this.call(peer, small, false);
  }

  /** Returns false if the large messages must wait. The peer is then flushed again later. */
  private admit(peer: Peer, bytes: number): boolean {
    if (!peer.isResponsive) return false;
    const pauseMs = peer.link.admit(peer, bytes);
    // The end of this peer's own transfer flushes it too.
    if (pauseMs > 0 && !peer.isPolling && peer.transfers === 0) {
      peer.isPolling = true;
      this.platform
        .yieldTurn(pauseMs)
        .then(() => {
          peer.isPolling = false;
          this.flush(peer.id);
        })
        // Nothing awaits this promise.
        .catch(() => {});
    }
    return pauseMs === 0;
  }

  private call(peer: Peer, messages: readonly Message[], isLarge: boolean): void {
    const { id, link } = peer;
    // Puts the peer behind all others: a Map iterates in the order in which its keys were set.
    this.peers.delete(id);
    this.peers.set(id, peer);
    const body = this.events.encode(id, messages);
    const calledAt = this.platform.now();
    const transfer = isLarge ? link.begin(body.length) : null;
    const delayMs = transfer?.allowanceMs ?? link.busyMs;
    if (peer.calls === 0) {
      peer.delayedUntil = Number.NEGATIVE_INFINITY;
      peer.waitingSince = calledAt;
    }
    if (delayMs > 0) peer.delayedUntil = Math.max(peer.delayedUntil, calledAt + delayMs);
    if (transfer) peer.transfers += 1;
    peer.calls += 1;
    this.calls += 1;
    peer.traffic.bytesSent += body.length;
    this.counters.requestsOut.peer += 1;
    // Small messages are not measured, but a very slow link may need more than the usual timeout for one.
    const isDoubtful = !transfer && !(peer.isResponsive && hasResponded(peer));
    const doubtMs = isDoubtful && body.length >= tinyBytes ? slowestMs(body.length) : 0;
    const timeoutMs =
      callTimeoutMs + Math.max(delayMs, doubtMs, transferMs(body.length), this.slowness.slackMs);
    const isPatient = !transfer && this.deservesPatience(peer);
    if (isPatient) {
      peer.overdueAt = calledAt + timeoutMs;
      this.patientCalls += 1;
    }
    const limitMs = Math.max(timeoutMs, isPatient ? slackMaxMs : 0);
    const call = this.platform.call(slotOf(id), 'peer', body, limitMs);
    (messages.some(isCatchUp) ? this.afterOtherEvents(call) : call)
      .then(
        (response) => {
          peer.respondedAt = this.platform.now();
          peer.waitingSince = peer.respondedAt;
          peer.roundTripMs = peer.respondedAt - calledAt;
          if (!transfer && delayMs === 0) this.recordPace(peer);
          link.responded();
          if (transfer) {
            link.delivered(transfer, Number.isFinite(peer.quickestMs) ? peer.quickestMs : 0);
            peer.transfers -= 1;
          } else peer.quickestMs = Math.min(peer.quickestMs, peer.roundTripMs);
          countRoundTrip(peer.traffic, peer.roundTripMs, response.length);
          this.finishCall(peer, true, isPatient);
          this.events.onResponse(id, response);
          this.flushAll();
        },
        () => {
          peer.traffic.failures += 1;
          // Later calls have shown that the peer is back.
          if (isPatient && peer.respondedAt > calledAt + timeoutMs) {
            this.finishCall(peer, peer.isResponsive, isPatient);
            return this.flushAll();
          }
          this.slowness.recordMiss(id, calledAt);
          const blockedMs = transfer ? link.failed(transfer) : 0;
          if (transfer) peer.transfers -= 1;
          // The core retransmits these, in a size that suits the link.
          if (dataBytes(peer.outbox) >= largeBytes)
            peer.outbox = peer.outbox.filter((message) => !hasData(message));
          link.leave(peer);
          this.finishCall(peer, false, isPatient);
          // A member that stays down must not keep each new instance of its leader awake.
          const excusedMs = Math.min(
            blockedMs,
            hasResponded(peer) ? excusedMaxMs : unknownExcusedMs,
          );
          this.events.onUnreachable(id, excusedMs > 0 ? excusedMs + 2 * callTimeoutMs : 0);
          this.flushAll();
        },
      )
      .catch(() => {});
  }

  /**
   * A voter deserves patience at its first silence, and while its replies are late. Otherwise it
   * does only while the quorum needs it.
   */
  private deservesPatience(peer: Peer): boolean {
    if (peer.overdueAt !== null || this.patientCalls >= patientCallsMax) return false;
    const isFirst = peer.isResponsive && (!this.expectsSilence || hasResponded(peer));
    const { isVoter, mayHoldLease } = this.events.group();
    // A slow peer often counts as unresponsive, because the calls beside the patient one time out.
    const repliesLate =
      peer.roundTripMs >= callTimeoutMs && this.platform.now() < peer.respondedAt + slackMaxMs;
    // With read leases, a slow voter would keep its lease, and every write would wait for it.
    if (isFirst || (repliesLate && !mayHoldLease)) return isVoter(peer.id);
    return this.isNeeded(peer, callTimeoutMs);
  }

  private recordPace(peer: Peer): void {
    const { slowness } = this;
    const { id, roundTripMs } = peer;
    if (roundTripMs < slowRoundTripMs) {
      peer.slowCalls = 0;
      if (slowness.slackMs > 0 && this.hasFastQuorum) slowness.recordRoundTrip(roundTripMs);
      return;
    }
    const commitsMs = (slowness.commitMs ?? 0) + (slowness.commitMsOf(id) ?? 0);
    // A message may wait for two commits at each end.
    peer.slowCalls = roundTripMs - 2 * commitsMs < slowRoundTripMs ? 0 : peer.slowCalls + 1;
    // A peer that has always been this distant may still lead.
    const hasSlowedDown = peer.slowCalls > 1 && roundTripMs >= peer.quickestMs + slowRoundTripMs;
    if (this.isNeeded(peer, Math.max(slowRoundTripMs, roundTripMs / 2)))
      slowness.recordRoundTrip(roundTripMs);
    else if (hasSlowedDown || roundTripMs >= callTimeoutMs)
      slowness.recordLateReply(id, roundTripMs);
  }

  private get hasFastQuorum(): boolean {
    return this.promptVoters(slowRoundTripMs) >= this.events.group().repliesNeeded;
  }

  /** Whether this peer is a voter, and too few other voters reply within `withinMs` to form a quorum. */
  private isNeeded(peer: Peer, withinMs: number): boolean {
    const { isVoter, repliesNeeded } = this.events.group();
    return isVoter(peer.id) && this.promptVoters(withinMs, peer) < repliesNeeded;
  }

  /** Counts the other voters that reply within `withinMs`. */
  private promptVoters(withinMs: number, except?: Peer): number {
    const { isVoter, otherVoters } = this.events.group();
    const now = this.platform.now();
    let prompt = otherVoters - (except ? 1 : 0);
    for (const other of this.peers.values()) {
      const tookMs = Math.max(other.roundTripMs, other.calls > 0 ? now - other.waitingSince : 0);
      const isLate = !other.isResponsive || other.isAbsent || tookMs >= withinMs;
      if (other !== except && isLate && isVoter(other.id)) prompt -= 1;
    }
    return prompt;
  }

  /**
   * workerd polls its sockets only when it has nothing else to run, and a call within its process
   * needs no socket. Without a pause, no client would be served until the follower has caught up.
   */
  private async afterOtherEvents(call: Promise<Uint8Array>): Promise<Uint8Array> {
    const response = await call;
    await this.platform.yieldTurn();
    return response;
  }

  private get callsLeft(): number {
    return callsMax - this.relays;
  }

  /** Whether the peer's class (unresponsive peers, or learners) is using all the calls that it may. */
  private isOverClassLimit({ isResponsive, id }: Peer): boolean {
    const { isVoter, otherVoters } = this.events.group();
    const isUnresponsive = (peer: Peer) => !peer.isResponsive;
    const isLearner = (peer: Peer) => !isVoter(peer.id);
    if (!isResponsive && this.callsOf(isUnresponsive) >= unresponsiveCallsMax) return true;
    if (isVoter(id)) return false;
    const limit = Math.max(1, this.callsLeft - Math.min(otherVoters, votersCallsMax));
    if (this.callsOf(isLearner) >= limit) return true;
    // The last call is reserved for a responsive learner.
    const unresponsive = this.callsOf((peer) => isLearner(peer) && isUnresponsive(peer));
    return !isResponsive && unresponsive > 0 && unresponsive >= limit - 1;
  }

  private callsOf(isCounted: (peer: Peer) => boolean): number {
    let count = 0;
    for (const peer of this.peers.values())
      if (peer.calls > 0 && isCounted(peer)) count += peer.calls;
    return count;
  }

  /**
   * Each peer gets one call. The rest go to the fastest peers, as many as complete a majority,
   * because clients wait for them.
   *
   * A distant peer would occupy its calls for its whole round trip. With one call it gets the same
   * messages, only later and batched. But with read leases, writes wait for the slowest peers.
   */
  private limitOf(peer: Peer): number {
    const { others, repliesNeeded, mayHoldLease } = this.events.group();
    const slowest = mayHoldLease && this.slowestOf(mayHoldLease);
    if (slowest?.length) {
      const rank = slowest.indexOf(peer);
      const spare = rank < 0 ? 0 : Math.max(0, this.callsLeft - others - rank);
      return 1 + Math.ceil(spare / slowest.length);
    }
    if (!peer.isResponsive || this.fasterThan(peer) >= repliesNeeded) return 1;
    const shared = this.callsLeft - (others - repliesNeeded);
    const limit = this.isFar(peer.id) ? callsMax : nearCallsMax;
    return Math.min(limit, Math.max(1, Math.floor(shared / repliesNeeded)));
  }

  /** The distant peers that cannot finish two calls during the slowest peer's one, slowest first. */
  private slowestOf(isCounted: (id: MemberId) => boolean): Peer[] {
    return [...this.peers.values()]
      .filter(({ id, isResponsive }) => isResponsive && isCounted(id) && this.isFar(id))
      .sort((a, b) => b.roundTripMs - a.roundTripMs)
      .filter((peer, _, [first = peer]) => 2 * peer.roundTripMs > first.roundTripMs);
  }

  private fasterThan(peer: Peer): number {
    let count = 0;
    for (const other of this.peers.values())
      if (other.isResponsive && other.roundTripMs < peer.roundTripMs) count += 1;
    return count;
  }

  private flushAll(): void {
    for (const id of [...this.peers.keys()]) this.flush(id);
  }

  private finishCall(peer: Peer, didRespond: boolean, wasPatient: boolean): void {
    if (wasPatient) {
      peer.overdueAt = null;
      this.patientCalls -= 1;
    }
    peer.calls -= 1;
    this.calls -= 1;
    peer.isResponsive = didRespond;
  }

  private peer(id: MemberId): Peer {
    let peer = this.peers.get(id);
    if (!peer) {
      const times = { roundTripMs: 0, quickestMs: Number.POSITIVE_INFINITY };
      const { platform } = this;
      const link = platform.sharedLink(slotOf(id)) ?? new Link(() => platform.now());
      const flow = { link, transfers: 0, delayedUntil: Number.NEGATIVE_INFINITY, isPolling: false };
      peer = {
        id,
        outbox: [],
        calls: 0,
        isResponsive: true,
        isAbsent: false,
        ...flow,
        ...times,
        waitingSince: 0,
        respondedAt: Number.NEGATIVE_INFINITY,
        overdueAt: null,
        slowCalls: 0,
        traffic: newTraffic(),
      };
      this.peers.set(id, peer);
    }
    return peer;
  }
}
