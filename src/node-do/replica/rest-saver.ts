/**
 * Saves changes when the member comes to rest. Otherwise the next life would apply them again before it answers
 * (StateMachine.unsaved), or read them from the history (isRestDue).
 */
import type { LogIndex } from '../../raft/types.ts';
import type { Group } from '../group.ts';
import type { Platform } from '../platform.ts';
import type { LastLife } from './last-life.ts';

/** To apply a change takes a tenth of a millisecond if its page has to be read. */
const changesMax = 12;
/** After a short life the next one may come soon. Each change has a page of its own in a large tenant. */
const changesOfShortLifeMax = 3;

interface Member extends Pick<Group, 'core' | 'counters' | 'isOver' | 'machine' | 'refusal'> {
  readonly lastLife: Pick<LastLife, 'isAwaited'>;
}

export class RestSaver {
  private readonly platform: Platform;
  private readonly member: Member;
  private readonly save: () => void;
  private readonly foundIndex: LogIndex;

  constructor(platform: Platform, member: Member, save: () => void) {
    this.platform = platform;
    this.member = member;
    this.save = save;
    this.foundIndex = member.core.lastIndex;
  }

  /** After the last turn before the member may sleep. */
  look(): void {
    if (!this.isDue) return;
    // The answers of this turn leave first, since they would wait for the rows.
    this.platform
      .yieldTurn()
      .then(() => {
        if (this.isDue) this.save();
      })
      // A refused write has been told to the replica.
      .catch(() => {});
  }

  private get isDue(): boolean {
    const { isOver, machine, refusal } = this.member;
    return !isOver && refusal === null && (machine.unsaved > this.unsavedMax || machine.isRestDue);
  }

  /**
   * A life that writes nothing may have to ask what is committed, for an alarm or a read that needs no quorum.
   * Then the next ones need not ask again.
   */
  private get unsavedMax(): number {
    const { core, counters, lastLife, machine } = this.member;
    const entries = core.lastIndex - this.foundIndex;
    if (entries === 0 && (counters.alarms > 0 || lastLife.isAwaited)) return 0;
    const isShort = entries <= changesOfShortLifeMax + 1;
    const wouldRead = isShort && machine.unsaved > changesOfShortLifeMax && machine.hasManyPages;
    return wouldRead ? changesOfShortLifeMax : changesMax;
  }
}
