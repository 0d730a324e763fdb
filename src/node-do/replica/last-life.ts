/**
 * A new life shows nothing older than the last one did.
 *
 * The tables may lack what the last life has applied. The log has it, but may not say
 * of its last entries whether they were committed (rest-saver.ts). So whoever reads without a quorum waits until these entries
 * are applied or replaced, or until a read point has brought everything that was committed.
 */
import type { LogIndex } from '../../raft/types.ts';
import type { Group } from '../group.ts';
import type { Platform } from '../platform.ts';
import type { Moment } from '../queues/reads.ts';

/** Without a leader nobody waits longer. */
const waitMsMax = 1_000;

interface Reader extends Pick<Group, 'isMute' | 'machine' | 'readPoint' | 'until'> {
  readonly freshAt: Moment | null;
}

export class LastLife {
  private readonly platform: Platform;
  private readonly group: Reader;
  /** The last entry that may have been shown; null: nobody waits for it. */
  private shownTo: LogIndex | null;
  private waiting: Promise<void> | null = null;

  /** `shownTo`: in a new life the end of the log. */
  constructor(platform: Platform, group: Reader, shownTo: LogIndex) {
    this.platform = platform;
    this.group = group;
    this.shownTo = shownTo;
  }

  /** Everything that it has shown is in the state here, or was waited for in vain. */
  get isShown(): boolean {
    const { shownTo, group } = this;
    if (shownTo === null) return true;
    if (group.machine.appliedIndex < shownTo && group.freshAt === null) return false;
    this.shownTo = null;
    return true;
  }

  /** Up to which entry it may have shown the log; null: that is shown here, too. */
  get missing(): LogIndex | null {
    return this.isShown ? null : this.shownTo;
  }

  /** Must be called in an event that arrived on this life (docs/decisions/host.md). */
  wait(): Promise<void> {
    this.waiting ??= this.catchUp();
    return this.waiting;
  }

  private async catchUp(): Promise<void> {
    const deadline = this.platform.now() + waitMsMax;
    // A mute member can ask nobody.
    if (!this.group.isMute) {
      void this.group.readPoint(deadline);
      // Whoever waits goes on before the next event, so that all are served in order.
      if (await this.group.until(() => this.isShown, deadline)) return;
    }
    this.giveUp();
  }

  /** What is shown from now on may lack the last entries. */
  giveUp(): void {
    this.shownTo = null;
  }
}
