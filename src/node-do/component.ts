/**
 * A component of the member that has work of its own. `RunningMember` calls its components in a fixed
 * order (member/running-member.ts), and each one sees what the earlier ones have done.
 */
export interface Component {
  /**
   * Reacts to the turn's changes. The turn's writes are complete, so a component uses its own
   * transactions.
   */
  afterTurn?(): void;
  /** Whether `afterTurn` writes, in which case it is skipped while the storage refuses writes. */
  readonly writes?: boolean;
  /**
   * When this component needs the next turn, by the steady clock. Returns null if it waits for an
   * event.
   */
  wakeAt?(): number | null;
  /** Whether background work is in progress, so that the member is not idle. */
  readonly isBusy?: boolean;
  /** Called when the member stops. Must settle everything that waits for this component. */
  stop?(): void;
}
