/**
 * Saves changes when the member becomes idle. Otherwise the next instance would apply them again
 * before it responds (StateMachine.unsaved), or read them from the history (isIdleSaveDue).
 *
 * If few changes are unsaved, it only notes in the log that they are committed. After a restart,
 * serializable reads then return them at once, even if there is no leader.
 *
 * A busy node does both only after a few seconds without a write, because each costs a sync.
 */
import type { LogIndex } from '../../raft/types.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock, Platform } from '../platform.ts';
import type { MemberStorage } from '../storage/member-storage.ts';

/** Applying a change takes a tenth of a millisecond if its page has to be read. */
const changesMax = 12;
/**
 * A short-lived instance may soon be followed by another. In a large tenant, each change is on its
 * own page.
 */
const shortInstanceChangesMax = 3;
/**
 * Saving a lease and its key costs four rows in the end, and most short leases expire before this many
 * changes have accumulated. The next short-lived instance saves them, so they slow down only one start.
 */
const changesWithLeasesMax = 128;

/**
 * A commit note costs a row, and a tenant with steady but sparse writes becomes idle after each
 * one. So a member may write a few notes in a row, and then one per minute.
 */
const noteBurst = 4;
const noteIntervalMs = 60_000;

/**
 * Under load, a follower is idle between any two appends. So if a save was due shortly before, the
 * next one waits until no entry has arrived for `quietMs`. That is longer than a leader delays
 * entries (raft/settings.ts).
 */
const busyMs = 1_000;
const quietMs = 100;

type Storage = Pick<MemberStorage, 'lacksCommitNote' | 'saveForIdle' | 'saveCommitNote'>;

type Member = Pick<LocalMember, 'core' | 'isStopped' | 'machine' | 'refusal'>;

export class IdleSaver {
  private readonly platform: Clock & Pick<Platform, 'load'>;
  private readonly member: Member;
  private readonly storage: Storage;
  private readonly attempt: (write: () => void) => void;
  /** When the whole burst of notes is available again. */
  private notesRefilledAt = Number.NEGATIVE_INFINITY;
  private lastDueAt = Number.NEGATIVE_INFINITY;
  private isWaiting = false;
  private readonly startupIndex: LogIndex;

  constructor(
    platform: Clock & Pick<Platform, 'load'>,
    member: Member,
    storage: Storage,
    attempt: (write: () => void) => void,
  ) {
    this.platform = platform;
    this.member = member;
    this.storage = storage;
    this.attempt = attempt;
    this.startupIndex = member.core.lastIndex;
  }

  /** Called after the last turn before the member may sleep. */
  saveIfDue(): void {
    if (this.isWaiting) return;
    const { isSaveDue } = this;
    if (!isSaveDue && !this.isNoteDue) return;
    const now = this.platform.now();
    const isBusy = isSaveDue && now - this.lastDueAt < busyMs;
    if (isSaveDue) this.lastDueAt = now;
    const { lastIndex } = this.member.core;
    this.isWaiting = true;
    // This turn's responses are sent first, because they would otherwise wait for the rows.
    const pause = this.platform.load().isBusy
      ? this.platform.load().postpone(this.platform, () => this.member.core.lastIndex)
      : this.platform.yieldTurn(isBusy ? quietMs : 0);
    pause
      .then(() => {
        this.isWaiting = false;
        if (isBusy && this.member.core.lastIndex !== lastIndex) this.saveIfDue();
        else if (this.isSaveDue) this.attempt(() => this.storage.saveForIdle());
        else if (this.isNoteDue) this.saveNote();
      })
      // The member has already handled a refused write.
      .catch(() => {});
  }

  private saveNote(): void {
    this.notesRefilledAt = Math.max(this.notesRefilledAt, this.platform.now()) + noteIntervalMs;
    this.attempt(() => this.storage.saveCommitNote());
  }

  private get isNoteDue(): boolean {
    const { isStopped, refusal } = this.member;
    const hasBudget =
      this.notesRefilledAt - this.platform.now() <= (noteBurst - 1) * noteIntervalMs;
    return !isStopped && refusal === null && hasBudget && this.storage.lacksCommitNote;
  }

  private get isSaveDue(): boolean {
    const { isStopped, machine, refusal } = this.member;
    return (
      !isStopped && refusal === null && (machine.unsaved > this.unsavedMax || machine.isIdleSaveDue)
    );
  }

  private get unsavedMax(): number {
    const { core, machine } = this.member;
    const entries = core.lastIndex - this.startupIndex;
    const isShort = entries <= shortInstanceChangesMax + 1;
    if (!isShort && machine.hasUnsavedDeadlines) return changesWithLeasesMax;
    const wouldRead = isShort && machine.unsaved > shortInstanceChangesMax && machine.hasManyPages;
    return wouldRead ? shortInstanceChangesMax : changesMax;
  }
}
