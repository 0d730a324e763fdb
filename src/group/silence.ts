/**
 * How long a request waits for an unresponsive member before it calls the next place too.
 *
 * The member may only be busy. After half a second it gets one ping on behalf of all requests that
 * wait for it. If that gets no reply either, one request calls the next place for all of them. The
 * others continue once a leader is found, so a lost leader does not cause a burst of calls.
 */
import { create } from '@bufbuild/protobuf';
import { steadyMs } from '../api/clock.ts';
import { PingSchema } from '../api/gen/member_pb.js';
import type { Ask } from './answer.ts';
import type { callMember } from './call.ts';
import { remainingMs } from './deadline.ts';
import { contactOf, type Group, noteServed, noteSilence, patienceMs } from './group.ts';

/** A silent member is pinged after so long. */
export const pingAfterMs = patienceMs / 2;
/** The most pings that one request has in flight. */
const pingsMax = 2;
/** A request that searches for the others counts as gone if it has not called for this long. */
const scoutMs = 1.5 * patienceMs;

/** Only a leader with a quorum answers it. */
export const ping = { case: 'ping', value: create(PingSchema) } as const;

/** A call without an answer. */
export interface Unanswered {
  readonly place: number;
  readonly sinceMs: number;
  /** The call carries the request itself, not just a probe. */
  readonly isOwn: boolean;
  /** The next place is asked after so much silence. */
  readonly patienceMs: number;
}

export class Silence {
  private readonly ask: Ask;
  private readonly group: Group;
  private readonly call: typeof callMember;
  private openPings = 0;
  /** When the request last left a silent member. */
  private leftMs = Number.NEGATIVE_INFINITY;

  constructor(ask: Ask, group: Group, call: typeof callMember) {
    this.ask = ask;
    this.group = group;
    this.call = call;
  }

  /** Pings the member when that is due, and returns whether to move on to the next place. */
  checkMember(call: Unanswered): boolean {
    const { place, sinceMs, isOwn } = call;
    const nowMs = steadyMs();
    const contact = contactOf(this.group, place);
    const heardMs = Math.max(sinceMs, contact.servedMs);
    const silentMs = nowMs - Math.max(heardMs, this.leftMs);
    if (isOwn && silentMs >= pingAfterMs) {
      if (this.openPings < pingsMax && contact.pingedMs <= Math.min(heardMs, nowMs - patienceMs)) {
        contact.pingedMs = nowMs;
        void this.ping(place);
      }
      if (nowMs - contact.pingedMs < pingAfterMs) return false;
    }
    if (silentMs < call.patienceMs || !this.claimSearch(nowMs)) return false;
    noteSilence(this.group, place, sinceMs);
    this.leftMs = nowMs;
    return true;
  }

  /** The request is over. */
  end(): void {
    if (this.group.scout?.request === this) this.group.scout = null;
  }

  private async ping(place: number): Promise<void> {
    const { env, tenant, credentials, deadline } = this.ask;
    const question = { env, tenant, credentials, kind: 'read', op: ping } as const;
    this.openPings += 1;
    const answer = await this.call({ ...question, place, timeoutMs: remainingMs(deadline) });
    this.openPings -= 1;
    if (answer.kind === 'response') noteServed(this.group, place);
  }

  /**
   * Makes this request the one that searches, unless another one does. Serializable reads need no
   * leader, so they never wait for another request.
   */
  private claimSearch(nowMs: number): boolean {
    if (this.ask.kind === 'serializable') return true;
    const { scout } = this.group;
    if (scout !== null && scout.request !== this && nowMs - scout.atMs < scoutMs) return false;
    this.group.scout = { request: this, atMs: nowMs };
    return true;
  }
}
