/**
 * The socket of a watch session to one member. A socket that is lost is opened again, at another
 * member if need be (member-socket.ts), until the session closes or nobody has served it for
 * minutes.
 */

import { create, toBinary } from '@bufbuild/protobuf';
import { dateMs, steadyMs } from '../../api/clock.ts';
import type { AuthCaller } from '../../api/gen/member_pb.js';
import { type WatchAsk, WatchAskSchema } from '../../api/gen/watch_pb.js';
import { type TenantId, watchPing } from '../../api/member.ts';
import type { Connection, ConnectionUser } from '../../watch/session.ts';
import type { Credentials } from '../credentials.ts';
import { isCutOff } from '../cut-off.ts';
import type { GroupEnv } from '../env.ts';
import { hasLeader } from '../leader.ts';
import { openMemberSocket } from './member-socket.ts';
import { watcherOf } from './watcher.ts';

export interface ConnectionOptions {
  readonly env: GroupEnv;
  readonly tenant: TenantId;
  readonly credentials: Credentials;
  /** Gives up when nobody leads the group. */
  readonly requireLeader?: boolean;
}

/** Hears encoded WatchTell messages. */
export type SocketUser = ConnectionUser<Uint8Array>;

const pingEveryMs = 30_000;
/** How often a watch whose client requires a leader looks whether the node is cut off. */
const lookEveryMs = 2_000;
/** After a socket that lived for less, the next attempt waits. */
const quickLossMs = 1_000;
const retryFirstMs = 50;
const retryMaxMs = 2_000;
/**
 * Failures in a row, which take some three minutes at least. The platform lets one request make
 * 10,000 calls, and every further attempt fails. Then only a client that connects again can be
 * served.
 */
const failuresMax = 100;

export class MemberConnection implements Connection {
  private readonly options: ConnectionOptions;
  private readonly user: SocketUser;
  private readonly pinger: ReturnType<typeof setInterval>;
  private readonly looker: ReturnType<typeof setInterval> | undefined;
  private socket: WebSocket | null = null;
  private isOpening = false;
  private isClosed = false;
  private awaitsPong = false;
  private openedAt = 0;
  /** Sockets in a row that were lost soon after they were opened. */
  private quickLosses = 0;
  /**
   * The watch's user. Later sockets use it too, because the client's token may have expired by
   * then.
   */
  private caller: AuthCaller | null = null;

  constructor(options: ConnectionOptions, user: SocketUser) {
    this.options = options;
    this.user = user;
    this.pinger = setInterval(() => this.ping(), pingEveryMs);
    // The socket to a member at this node stays open while the node is cut off.
    if (options.requireLeader)
      this.looker = setInterval(() => void this.endIfCutOff(), lookEveryMs);
  }

  open(): void {
    if (this.socket || this.isOpening || this.isClosed) return;
    this.isOpening = true;
    void this.keepTrying();
  }

  send(ask: WatchAsk['ask'], stream = 0): void {
    if (ask.case === 'create' && this.caller) ask.value.caller = this.caller;
    try {
      this.socket?.send(toBinary(WatchAskSchema, create(WatchAskSchema, { ask, stream })));
    } catch {
      // The socket has closed, and its close event is on the way.
    }
  }

  leave(): void {
    const { socket } = this;
    this.socket = null;
    try {
      socket?.close(1000, 'left');
    } catch {
      // Closed already.
    }
  }

  close(): void {
    this.isClosed = true;
    clearInterval(this.pinger);
    clearInterval(this.looker);
    this.leave();
  }

  private async endIfCutOff(): Promise<void> {
    const { env, tenant } = this.options;
    if ((await isCutOff(env, tenant)) && !this.isClosed) this.user.gaveUp('noLeader');
  }

  private async keepTrying(): Promise<void> {
    const { env, tenant, credentials, requireLeader } = this.options;
    for (let failures = this.quickLosses; !this.isClosed; failures += 1) {
      if (failures > failuresMax) {
        this.user.gaveUp('unserved');
        return;
      }
      // After a single loss the next attempt comes at once: an object that has just ended is there
      // again.
      if (failures > 0) await pause(failures);
      if (this.isClosed) return;
      this.caller ??= await watcherOf(env, tenant, credentials);
      if (!this.caller) continue;
      if (requireLeader && !(await hasLeader(env, tenant))) {
        this.user.gaveUp('noLeader');
        return;
      }
      const socket = await openMemberSocket(env, tenant, failures > 0).catch(() => null);
      if (!socket) continue;
      this.isOpening = false;
      this.enter(socket);
      return;
    }
  }

  private enter(socket: WebSocket): void {
    socket.binaryType = 'arraybuffer';
    const lost = () => {
      if (this.socket !== socket) return;
      const isQuick = steadyMs() - this.openedAt < quickLossMs;
      this.quickLosses = isQuick ? this.quickLosses + 1 : 0;
      this.lose();
    };
    socket.addEventListener('message', ({ data }) => {
      if (this.socket !== socket) return;
      if (typeof data === 'string') this.awaitsPong = false;
      else this.user.heard(new Uint8Array(data as ArrayBuffer));
    });
    socket.addEventListener('close', lost);
    socket.addEventListener('error', lost);
    socket.accept();
    if (this.isClosed) {
      socket.close(1000, 'the client is gone');
      return;
    }
    this.socket = socket;
    this.openedAt = steadyMs();
    this.awaitsPong = false;
    this.user.opened();
  }

  private lose(): void {
    this.leave();
    this.user.lost();
  }

  private ping(): void {
    if (dateMs() >= (this.options.credentials.untilMs ?? Number.POSITIVE_INFINITY)) {
      this.user.gaveUp('unserved');
      return;
    }
    if (!this.socket) return;
    if (this.awaitsPong) {
      this.lose();
      return;
    }
    this.awaitsPong = true;
    try {
      this.socket.send(watchPing);
    } catch {
      // The socket has closed, and its close event is on the way.
    }
  }
}

function pause(failures: number): Promise<void> {
  const full = Math.min(retryMaxMs, retryFirstMs * 2 ** (failures - 1));
  return new Promise((resolve) => setTimeout(resolve, full * (0.5 + Math.random() / 2)));
}
