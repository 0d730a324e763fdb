/**
 * Consensus rule 1 for one request (docs/consensus-rules.md): a write that a member may have is never
 * sent again, unless it takes effect once however often it is sent. Otherwise one put could apply
 * twice around somebody else's, and readers would see 1, 2, 1.
 */

import { type Answer, type Ask, type Refused, refused, unsettled } from './answer.ts';
import { type MemberAnswer, wasNotTaken } from './call.ts';
import { counters } from './counters.ts';
import { isOver } from './deadline.ts';

export class SentOnce {
  private readonly ask: Ask;
  /** Calls whose member may have accepted the write, and may still apply it. */
  private maybeTaken = 0;

  constructor(ask: Ask) {
    this.ask = ask;
  }

  /**
   * Whether a member may get the request itself. `isThere` means that it has replied, or was named
   * as the leader. The outcome of a write to a dead member would be unknown.
   */
  mayGo(isThere: boolean): boolean {
    const { kind, repeatable } = this.ask;
    return kind !== 'write' || repeatable === true || (isThere && this.maybeTaken === 0);
  }

  /** A member may have the write, and nobody else may get it. */
  get isOut(): boolean {
    return this.maybeTaken > 0 && !this.ask.repeatable;
  }

  /** No member can have the write. */
  get isKnown(): boolean {
    return this.maybeTaken === 0;
  }

  /** Call this before the request is sent. */
  noteSent(): void {
    if (this.ask.kind === 'write') this.maybeTaken += 1;
  }

  noteAnswer(answer: MemberAnswer): void {
    if (this.ask.kind === 'write' && wasNotTaken(answer)) this.maybeTaken -= 1;
  }

  /**
   * While a member may have the write, only a result stored with its idempotency key settles it.
   */
  settled(answer: Answer): Answer {
    const isOpen = this.maybeTaken > 0 && !answer.ok && unsettled.has(answer.error);
    return isOpen && !answer.outcomeUnknown ? this.unknown(answer.detail) : answer;
  }

  unknown(reason: string): Refused {
    const { deadline } = this.ask;
    counters.unknownOutcomes += 1;
    const isLate = deadline.byClient && isOver(deadline);
    return refused(isLate ? 'DeadlineExceeded' : 'OutcomeUnknown', true, reason);
  }
}
