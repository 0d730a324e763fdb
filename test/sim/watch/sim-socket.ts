/** A watch socket in a simulated cluster, and a client that reconnects when it closes. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  WatchAskSchema,
  WatchCreateSchema,
  WatchTellSchema,
} from '../../../src/common/gen/watch_pb.js';
import type { WatchSocket } from '../../../src/node-do/platform.ts';
import { bytes } from '../../kv/support.ts';
import type { Cluster } from '../cluster.ts';
import { eventText } from './hub-client.ts';

interface MemberEnd {
  /** Sends through the output gate of the sending instance. */
  send(run: () => void): void;
  sendToMember(data: Uint8Array): void;
  /** The member's end is closed. */
  left(): void;
}

export class SimSocket implements WatchSocket {
  attachment: Uint8Array | null = null;
  isOpen = true;
  private memberEnd: MemberEnd | null = null;
  private readonly onMessage: (message: Uint8Array) => void;
  private readonly onClose: () => void;

  constructor(onMessage: (message: Uint8Array) => void, onClose: () => void) {
    this.onMessage = onMessage;
    this.onClose = onClose;
  }

  attachTo(memberEnd: MemberEnd): void {
    this.memberEnd = memberEnd;
  }

  /** Hands the socket to another instance. */
  sendThrough(send: MemberEnd['send']): void {
    if (this.memberEnd) this.memberEnd = { ...this.memberEnd, send };
  }

  send(message: Uint8Array): void {
    this.memberEnd?.send(() => this.isOpen && this.onMessage(message));
  }

  /** The member's object no longer lists this socket. */
  leave(): void {
    this.memberEnd?.left();
  }

  close(): void {
    this.leave();
    this.memberEnd?.send(() => this.cut());
  }

  attach(data: Uint8Array): void {
    this.attachment = data;
  }

  sendToMember(data: Uint8Array): void {
    this.memberEnd?.sendToMember(data);
  }

  cut(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.onClose();
  }
}

/**
 * Watches every key. When its socket closes, it reconnects at the next slot, as the router would.
 */
export class SimWatcher {
  readonly events: string[] = [];
  slot: number;
  /** The first revision that has not been received. */
  next: number;
  sockets = 0;
  /** The number of `noLeader` messages received. */
  leaderless = 0;
  private readonly cluster: Cluster;

  constructor(cluster: Cluster, slot: number, from: number) {
    this.cluster = cluster;
    this.slot = slot;
    this.next = from;
    this.open();
  }

  private open(): void {
    this.sockets += 1;
    const socket = new SimSocket(
      (message) => this.onMessage(message),
      () => {
        this.slot = (this.slot % this.cluster.size) + 1;
        this.cluster.world.schedule(10, () => this.open());
      },
    );
    if (!this.cluster.openWatch(this.slot, socket)) {
      socket.cut();
      return;
    }
    const wanted = { slot: 0, key: bytes('\0'), rangeEnd: bytes('\0'), from: BigInt(this.next) };
    const ask = { case: 'create', value: create(WatchCreateSchema, wanted) } as const;
    socket.sendToMember(toBinary(WatchAskSchema, create(WatchAskSchema, { ask })));
  }

  private onMessage(message: Uint8Array): void {
    const { tell } = fromBinary(WatchTellSchema, message);
    if (tell.case === 'noLeader') this.leaderless += 1;
    if (tell.case !== 'events') return;
    // A member may send an event twice, and the session drops it.
    const isNew = (event: string) => Number(event.split('@')[1]) >= this.next;
    this.events.push(...tell.value.events.map(eventText).filter(isNew));
    this.next = Math.max(this.next, Number(tell.value.through) + 1);
  }
}
