/**
 * The socket of a watch session to one member. A socket that is lost is opened again, at another
 * member if necessary (member-socket.ts), until the session closes or no member has served it for
 * minutes.
 *
 * The connection also leaves a member that stops responding (pinged-socket.ts), or that misses
 * writes which other members have applied (probes.ts). A member that was chosen for being near is
 * also left if the router cannot tell whether it misses any.
 *
 * The checks run once a second, which is one tick. A waiter is a request in a lock's queue, which watches for
 * its turn. See src/watch/README.md for the design.
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { base64Encode } from '@bufbuild/protobuf/wire';
import type { AuthCaller } from '../../common/gen/member_pb.js';
import {
  type LockWaiter,
  type WatchAsk,
  WatchAskSchema,
  type WatchCreate,
  WatchTellSchema,
} from '../../common/gen/watch_pb.js';
import { isReplicaSlot } from '../../common/placement/location-hints.ts';
import { firstAskHeader, type TenantId } from '../../common/protocol/member.ts';
import {
  dateMs,
  jitteredBackoffMs,
  sleep,
  steadyDelay,
  steadyMs,
} from '../../common/runtime/clock.ts';
import type { Subrequests } from '../../common/runtime/subrequests.ts';
import type { Connection, ConnectionListener } from '../../watch/session.ts';
import type { Credentials } from '../credentials.ts';
import type { GroupEnv } from '../env.ts';
import { groupOf, isDeleted, recordNoReply, unresponsiveAfterMs } from '../group.ts';
import { hasLeader } from '../leader.ts';
import { avoidMember, watchSlot } from '../nearest.ts';
import { isOutOfSubrequests } from '../platform-errors.ts';
import { HistoryGate } from './history-gate.ts';
import { type GroupView, type MemberView, tickMs, viewOf } from './liveness.ts';
import {
  abandon,
  type OpenedSocket,
  openFirst,
  openMemberSocket,
  openSocketAt,
} from './member-socket.ts';
import { PingedSocket } from './pinged-socket.ts';
import { Probes } from './probes.ts';
import { expiredToken, identifyWatcher } from './watcher.ts';

export interface ConnectionOptions {
  readonly env: GroupEnv;
  readonly tenant: TenantId;
  readonly credentials: Credentials;
  /** The connection fails when the group has no leader. */
  readonly requireLeader?: boolean;
  /**
   * The connection fails within 10 s of losing contact with the majority. Unlike `requireLeader`,
   * it outlasts an election.
   */
  readonly requireQuorum?: boolean;
  /** In a tenant with replicas, the connection tries the nearest member first. */
  readonly preferNearest?: boolean;
  /** From this time on, new watches are denied. Running ones continue, also at another member. */
  readonly newWatchesUntilMs?: number | undefined;
  /** Set for a waiter, which requires a socket of its own, with one watch in slot 0. */
  readonly waiter?: LockWaiter | undefined;
  /** See RequestOptions. */
  readonly isEmbedded?: boolean | undefined;
}

/** Receives encoded WatchTell messages. */
export interface SocketListener extends ConnectionListener<Uint8Array> {
  /** Precedes `failed` if only this request cannot continue. */
  outOfSubrequests?(): void;
}

/** The connection leaves a member after this many ticks without a response. */
const timeoutTickLimits = { usual: 2, max: 32 };
/** How often a watch whose client requires a leader checks whether the node is cut off. */
const cutOffCheckTicks = 2;
/** After this many ticks without a majority, the leader has `confirmWithinMs` to confirm its quorum. */
const minorityTicksMax = 3;
const confirmWithinMs = 4_000;
/** A near member is left after this many ticks without a response from a majority. */
const nearMinorityTicksMax = 5;
/** A near member that closes a younger socket has probably failed to reach the leader. */
const nearTrialMs = 10_000;
/** The timeout for opening a socket to a near member. It leaves time to wake that member, and then to try the leader. */
const nearOpenWithinMs = 2_000;
/** After leaving a near member, the connection ends unless it reaches a majority within this many ticks. */
const strandedTicksMax = 10;
/** If a socket closes sooner than this after opening, the next attempt is delayed. */
const quickLossMs = 1_000;
const retryFirstMs = 50;
const retryMaxMs = 2_000;
/**
 * The limit of consecutive failures, which take at least three minutes. The client may then try
 * another router.
 */
const failuresMax = 100;
/**
 * The ticks after which a lock's waiter closes its sockets briefly (`park`). The runtime then stops a waiter whose
 * client has disconnected. If that waiter gets the lock first, its request still has 20 s left to run.
 */
const parkEveryTicks = 9;
/** How long `park` pauses, which is enough for the members to confirm that the sockets are closed. */
const parkMs = 500;
/** The time in which `park` must open the next socket. After it, the member removes the waiter, which then queues again. */
const parkWithinMs = 60_000;
/** The largest message that may be a watch's refusal. Nearly all events are longer, and so are not decoded twice. */
const refusalBytesMax = 40;

export class MemberConnection implements Connection {
  private readonly options: ConnectionOptions;
  private readonly listener: SocketListener;
  private readonly group: GroupView;
  private readonly probes: Probes;
  private readonly ticker: ReturnType<typeof setInterval>;
  private ticks = 0;
  /** Consecutive ticks without a response from a majority. */
  private minorityTicks = 0;
  /** Like `minorityTicks`, but since the current socket was opened. A reply from the leader does not reset it. */
  private socketMinorityTicks = 0;
  /** Ticks since a near member failed, or null once the connection is healthy again. */
  private strandedTicks: number | null = null;
  private socket: PingedSocket | null = null;
  /** Belongs to `socket`. Null unless the history is hidden from the caller. */
  private historyGate: HistoryGate | null = null;
  private chosenFor: OpenedSocket['chosenFor'];
  private isOpening = false;
  private isClosed = false;
  /**
   * The ticks to wait for a pong. The number doubles while no socket returns one in time, because on a slow link
   * the pong may be queued behind a large event, which each new socket would begin to send again.
   */
  private timeoutTicks = timeoutTickLimits.usual;
  /** The slots to try first after leaving an unresponsive or lagging member. */
  private replacements: number[] = [];
  /** Sockets in a row that were lost soon after they were opened. */
  private quickLosses = 0;
  /**
   * The watch's user. Later sockets use it too, because the client's token may have expired by
   * then.
   */
  private caller: AuthCaller | null = null;
  private waiterWatch: WatchCreate | null = null;

  constructor(options: ConnectionOptions, listener: SocketListener) {
    const env = { ...options.env, subrequests: this.failWhenSubrequestsExhausted() };
    this.options = { ...options, env };
    this.listener = listener;
    this.group = viewOf(options.tenant);
    this.probes = new Probes(env, options.tenant, this.group);
    this.ticker = setInterval(() => this.tick(), tickMs);
  }

  /** False at a former leader, where a watch from "now" could start before an acknowledged write. */
  get suitsNewWatches(): boolean {
    const member = this.socket?.member;
    if (!member || this.chosenFor) return true;
    return member.slot === groupOf(this.options.tenant).hint?.slot;
  }

  open(): void {
    if (this.socket || this.isOpening || this.isClosed) return;
    this.isOpening = true;
    void this.connectWithRetries();
  }

  send(request: WatchAsk['ask'], stream = 0): void {
    if (request.case === 'create') {
      if (this.caller) request.value.caller = this.caller;
      // This also drops a waiter that a client has sent, whose credentials the member would trust.
      request.value.waiter = this.options.waiter;
      if (this.options.waiter) this.waiterWatch = request.value;
    }
    const { socket } = this;
    if (!socket) return;
    const newWatch = request.case === 'create' && request.value.isNew ? request.value : null;
    if (newWatch) {
      const { newWatchesUntilMs = Number.POSITIVE_INFINITY } = this.options;
      if (dateMs() >= newWatchesUntilMs) newWatch.caller = expiredToken;
      // The member stores its watches in a socket's attachment, whose size is limited.
      newWatch.isNew = false;
    }
    // A new watch or a progress request must not see an older state than the client has seen at the leader.
    const linearizable =
      (request.case === 'create' || request.case === 'progress') && this.mayLag();
    const encoded = encodeAsk(request, stream, linearizable);
    if (this.historyGate) this.historyGate.pass(newWatch, () => socket.send(encoded));
    else socket.send(encoded);
  }

  leave(): void {
    this.strandedTicks = null;
    this.closeSocket();
    this.probes.close();
  }

  close(): void {
    this.isClosed = true;
    clearInterval(this.ticker);
    this.leave();
  }

  /**
   * The platform limits the subrequests of one request, however long it lasts. After the last one,
   * this connection can neither probe nor reconnect, so the client must continue in a new request.
   */
  private failWhenSubrequestsExhausted(): Subrequests {
    const failed = (error: unknown): never => {
      if (!isOutOfSubrequests(error) || this.isClosed) throw error;
      this.listener.outOfSubrequests?.();
      this.listener.failed('unserved');
      throw error;
    };
    return { run: (_, call) => call(1).catch(failed) };
  }

  /** The member that replaces a near one may be cut off from the leader by the same partition. */
  private mayLag(): boolean {
    const { tenant, preferNearest = false } = this.options;
    return (
      this.chosenFor !== undefined ||
      (preferNearest && groupOf(tenant).layout?.hasReplicas === true)
    );
  }

  private closeSocket(): void {
    this.socket?.close();
    this.socket = null;
  }

  private async endIfCutOff(): Promise<void> {
    const { env, tenant } = this.options;
    if ((await env.routing.nodes?.isCutOff(env, tenant)) && !this.isClosed)
      this.listener.failed('noLeader');
  }

  private async endIfLeaderless(): Promise<void> {
    const { env, tenant } = this.options;
    if (!(await hasLeader(env, tenant)) && !this.isClosed) this.listener.failed('noLeader');
  }

  private async connectWithRetries(): Promise<void> {
    const { env, tenant, credentials, requireLeader } = this.options;
    const replacement = await openFirst(env, tenant, this.replacements.splice(0));
    if (replacement) {
      this.attachSocket(replacement);
      // The events that the client has missed do not wait for an election.
      if (requireLeader) void this.endIfLeaderless();
      return;
    }
    let hasTried = false;
    for (let failures = this.quickLosses; !this.isClosed; failures += 1) {
      // The client's next request finds the tenant's successor, if it has one.
      const isGone = hasTried && (isDeleted(tenant) || groupOf(tenant).setupAdvice !== '');
      hasTried = true;
      if (failures > failuresMax || isGone) {
        this.listener.failed('unserved');
        return;
      }
      // After a single loss the next attempt starts at once, because an object that has just
      // stopped restarts on the next call.
      if (failures > 0) await sleep(jitteredBackoffMs(failures - 1, retryFirstMs, retryMaxMs));
      if (this.isClosed) return;
      this.caller ??= await identifyWatcher(env, tenant, credentials);
      if (!this.caller) continue;
      if (requireLeader && !(await hasLeader(env, tenant))) {
        this.listener.failed('noLeader');
        return;
      }
      const opening = openMemberSocket(env, tenant, failures > 0, () => this.openNearest());
      const opened = await opening.catch(() => null);
      if (!opened) continue;
      this.attachSocket(opened);
      return;
    }
  }

  /** Opens a socket to the nearest member, or to this node's own. Returns null at once if there is none to try. */
  private openNearest(): Promise<OpenedSocket | null> | null {
    const { env, tenant, preferNearest } = this.options;
    const nearest = preferNearest && this.strandedTicks === null ? watchSlot(env, tenant) : null;
    const slot = nearest ?? env.routing.watchFiles?.localSlot(env, tenant) ?? null;
    if (slot === null) return null;
    return openSocketAt(env, tenant, slot, nearOpenWithinMs).then((opened) => {
      if (!opened) avoidMember(tenant, slot);
      return opened && { ...opened, chosenFor: nearest === null ? 'files' : 'distance' };
    });
  }

  private attachSocket(opened: OpenedSocket): void {
    const socket: PingedSocket = new PingedSocket(opened.socket, this.group, opened.slot, {
      message: (data) => {
        if (isUnconfirmedRefusal(data) && this.group.isMajorityResponsive(socket.member))
          this.moveFrom(socket.member);
        else this.listener.received(data);
      },
      closed: () => {
        const ageMs = steadyMs() - socket.openedMs;
        this.quickLosses = ageMs < quickLossMs ? this.quickLosses + 1 : 0;
        if (this.chosenFor && ageMs < nearTrialMs) this.moveFrom(socket.member);
        else this.handleDisconnect();
      },
    });
    this.isOpening = false;
    if (this.isClosed) {
      socket.close();
      return;
    }
    // A search may end at a replica too, if that replica relays to the leader.
    this.chosenFor = isReplicaSlot(opened.slot) ? 'distance' : opened.chosenFor;
    socket.member.isNear ||= this.chosenFor !== undefined;
    this.socket = socket;
    if (this.options.credentials.hidesHistory)
      this.historyGate = new HistoryGate(this.options, this.listener, () => this.socket === socket);
    this.socketMinorityTicks = 0;
    this.listener.opened();
    socket.ping();
  }

  private handleDisconnect(): void {
    // The client is still connected, so it keeps its position in the lock's queue.
    if (this.options.waiter) this.send({ case: 'cancel', value: 0 });
    this.closeSocket();
    this.listener.lost();
  }

  /**
   * Lets the runtime end a waiter's request if its client has left, which any accepted socket prevents
   * for 30 s. Meanwhile a silent watch on a socket that is not accepted yet keeps the waiter's position.
   */
  private async park(): Promise<void> {
    const { socket, waiterWatch } = this;
    const { env, tenant, isEmbedded } = this.options;
    if (!socket || !waiterWatch || !isEmbedded) return;
    const value = { ...waiterWatch, slot: 1, from: 0n, noPut: true, noDelete: true };
    const cancel = { case: 'cancel', value: value.slot } as const;
    const headers = { [firstAskHeader]: base64Encode(encodeAsk({ case: 'create', value })) };
    const next = await openSocketAt(env, tenant, socket.member.slot, parkWithinMs, headers);
    if (!next || this.socket !== socket) return abandon(next?.socket, encodeAsk(cancel));
    this.isOpening = true;
    this.handleDisconnect();
    this.probes.close();
    await sleep(parkMs);
    this.attachSocket({ ...next, chosenFor: this.chosenFor });
    this.send(cancel);
  }

  private tick(): void {
    const { credentials, requireLeader } = this.options;
    if (dateMs() >= (credentials.untilMs ?? Number.POSITIVE_INFINITY)) {
      this.listener.failed('unserved');
      return;
    }
    // Cloudflare makes up for missed ticks in a burst, which would leave a member no time to respond.
    if (steadyDelay(0) >= tickMs) return;
    this.ticks += 1;
    // The socket to a member at this node stays open while the node is cut off.
    if (requireLeader && this.ticks % cutOffCheckTicks === 0) void this.endIfCutOff();
    if (this.socket) this.check(this.socket);
    if (this.options.requireQuorum) void this.endWithoutQuorum();
    this.endIfStranded();
    if (this.ticks % parkEveryTicks === 0) void this.park();
  }

  /** Ends a connection that has reached no majority since its near member failed. The client may try another router. */
  private endIfStranded(): void {
    const { socket, strandedTicks } = this;
    if (strandedTicks === null) return;
    const isHealthy = socket !== null && this.group.isMajorityResponsive(socket.member);
    this.strandedTicks = isHealthy ? null : strandedTicks + 1;
    if (this.strandedTicks === strandedTicksMax) this.listener.failed('unserved');
  }

  /** Pings cost nothing, so the leader is only called once they suggest that the majority is gone. */
  private async endWithoutQuorum(): Promise<void> {
    const { socket } = this;
    const isMinority = socket ? !this.group.isMajorityResponsive(socket.member) : this.isOpening;
    this.minorityTicks = isMinority ? this.minorityTicks + 1 : 0;
    if (this.minorityTicks !== minorityTicksMax) return;
    const { env, tenant } = this.options;
    if (await hasLeader(env, tenant, confirmWithinMs)) this.minorityTicks = 0;
    else if (this.minorityTicks >= minorityTicksMax && !this.isClosed)
      this.listener.failed('noLeader');
  }

  private check(socket: PingedSocket): void {
    const { member } = socket;
    if (socket.wasPrompt) this.timeoutTicks = timeoutTickLimits.usual;
    this.probes.tick(member);
    if (socket.tick() >= this.timeoutTicks) {
      if (!socket.wasPrompt)
        this.timeoutTicks = Math.min(timeoutTickLimits.max, 2 * this.timeoutTicks);
      member.socketFailedMs = steadyMs();
      // If other sockets still receive messages from the member, only this socket is broken.
      if (member.isResponsive) this.handleDisconnect();
      else this.moveFrom(member);
    } else if (this.group.isLagging(member) || this.isUnverified(member)) this.moveFrom(member);
  }

  /** Without the voters' positions, nobody would notice that a near member misses a revocation. */
  private isUnverified(member: MemberView): boolean {
    const isMinority = this.chosenFor === 'distance' && !this.group.isMajorityResponsive(member);
    this.socketMinorityTicks = isMinority ? this.socketMinorityTicks + 1 : 0;
    return this.socketMinorityTicks >= nearMinorityTicksMax;
  }

  private moveFrom(member: MemberView): void {
    const best = this.group.best(member);
    const slots = best ? new Set([best.position.leader, best.slot]) : [];
    this.replacements = [...slots].filter((slot) => slot !== 0 && slot !== member.slot);
    if (this.chosenFor === 'distance') {
      avoidMember(this.options.tenant, member.slot);
      this.strandedTicks ??= 0;
    }
    avoid(this.options.tenant, member.slot, this.replacements[0]);
    this.handleDisconnect();
  }
}

/** Whether the member would refuse a watch, but could not catch up to confirm that. */
function isUnconfirmedRefusal(data: Uint8Array): boolean {
  if (data.length > refusalBytesMax) return false;
  const { tell } = fromBinary(WatchTellSchema, data);
  return tell.case === 'canceled' && tell.value.error === 'TooStale';
}

const encodeAsk = (ask: WatchAsk['ask'], stream = 0, linearizable = false) =>
  toBinary(WatchAskSchema, create(WatchAskSchema, { ask, stream, linearizable }));

/** Makes later requests and watches skip `slot` and look for the leader elsewhere. */
function avoid(tenant: TenantId, slot: number, instead: number | undefined): void {
  const group = groupOf(tenant);
  const { hint } = group;
  if (hint?.slot !== slot) return;
  recordNoReply(group, slot, steadyMs() - unresponsiveAfterMs);
  const next = instead ?? hint.slots.find((candidate) => candidate !== slot) ?? slot;
  group.hint = { ...hint, slot: next, suspect: true };
}
