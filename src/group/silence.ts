/**
 * How long a request waits for a silent member before it asks the next place too.
 *
 * The member may only be busy. After half a second it gets a ping, one for all requests that wait for
 * it. If it does not answer that either, one request asks the next place for all of them. The others
 * go on when a leader was found, so a lost leader does not cause a burst of calls.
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
/** So many of one request wait for an answer at a time. */
const pingsMax = 2;
/** A request that asks for others has ended if it has not done so for this long. */
const scoutMs = 1.5 * patienceMs;

/** Only a leader with a quorum answers it. */
export const ping = { case: 'ping', value: create(PingSchema) } as const;

/** A call without an answer. */
export interface Unanswered {
  readonly place: number;
  readonly sinceMs: number;
  /** It carries the request itself, not only a question. */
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

  /** True: the request has to ask the next place. */
  isTooLong(call: Unanswered): boolean {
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
    if (silentMs < call.patienceMs || !this.isScout(nowMs)) return false;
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

  /** Reads that any member serves go on by themselves. */
  private isScout(nowMs: number): boolean {
    if (this.ask.kind === 'serializable') return true;
    const { scout } = this.group;
    if (scout !== null && scout.request !== this && nowMs - scout.atMs < scoutMs) return false;
    this.group.scout = { request: this, atMs: nowMs };
    return true;
  }
}
