/** How far a member has converted its store to packed rows (kv/legacy/conversion.ts). */
export interface ConversionStatus {
  readonly phase: 'waiting' | 'copying' | 'verifying';
  /** An estimate, from 0 to 99. */
  readonly percent: number;
  /** Why the conversion cannot continue now. The member uses the old rows meanwhile. */
  readonly error?: ConversionError;
  /** When the next attempt may begin, in milliseconds since the epoch. */
  readonly retryAt?: number;
}

export type ConversionError =
  /** The copy did not fit into the database. */
  | 'NoSpace'
  /** The account's daily rows or its spending cap are used up. */
  | 'WritesRefused'
  /** The copy differed from the old rows. */
  | 'CopyMismatch'
  /** A step threw another error, which is in the log. */
  | 'StepFailed';
