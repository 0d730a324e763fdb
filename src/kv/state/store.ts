/**
 * The state that the parts of the state machine share: the database, the progress, the limits, and
 * the leases, records, users and alarms.
 */

import {
  maxChangesPerEntry,
  maxOnceRecords,
  maxOnceReplyBytes,
  maxReplyBytes,
  maxVisitsPerEntry,
} from '../../common/protocol/limits.ts';
import type { SetSql } from '../common/table-sets.ts';
import type { WordHash } from '../common/word-hash.ts';
import {
  defaultPackedLimits,
  defaultPageLimits,
  type PackedLimits,
  type PageLimits,
} from '../storage/limits.ts';
import type { Progress } from '../storage/schema.ts';
import type { Stamp } from '../storage/version.ts';
import type { VersionStore } from '../storage/version-store.ts';
import type { Alarms } from './alarms.ts';
import type { Tokens } from './api-tokens.ts';
import type { Attachments } from './attachments.ts';
import type { Auth } from './auth/auth.ts';
import type { Calls } from './calls.ts';
import type { Counts } from './counts.ts';
import type { FixedLeases } from './fixed-leases.ts';
import type { StoredLeases } from './leases.ts';
import type { OpenSnapshots } from './open-snapshots.ts';
import type { RecentReads } from './recent-reads.ts';
import type { Records } from './records.ts';
import type { Responses } from './responses.ts';
import type { Settings } from './settings.ts';

/**
 * These limits are part of the rules that apply an entry. All members must use the same values, so
 * only tests override them. `pages` and `packed` may differ, because no result depends on them.
 */
export interface Limits {
  /** Bytes charged for one reply (see ReplyBudget). */
  readonly replyBytes: number;
  /** Bytes charged for the replies of one log entry together. */
  readonly entryReplyBytes: number;
  /** Rows of history that one log entry may add. */
  readonly changes: number;
  /** Keys that the compares and ranges of one log entry may read. */
  readonly visits: number;
  /** The number of stored results of idempotent commands. */
  readonly onceRecords: number;
  /** Bytes charged for the reply of one idempotent command. */
  readonly onceReplyBytes: number;
  /** The due leases, or else the keys, that are checked for a request with ranges (access/overdue.ts). */
  readonly overdueChecks: number;
  readonly pages: PageLimits;
  readonly packed: PackedLimits;
}

export const defaultLimits: Limits = {
  replyBytes: maxReplyBytes,
  entryReplyBytes: 2 * maxReplyBytes,
  changes: maxChangesPerEntry,
  visits: maxVisitsPerEntry,
  onceRecords: maxOnceRecords,
  onceReplyBytes: maxOnceReplyBytes,
  overdueChecks: 1_000,
  pages: defaultPageLimits,
  packed: defaultPackedLimits,
};

/** The state of the last history hash, from which the next one resumes. */
export interface HashCheckpoint {
  readonly compactRevision: number;
  readonly revision: number;
  readonly hash: WordHash;
}

export interface Store {
  /** Runs statements on the active set of tables. */
  readonly sql: SetSql;
  readonly versions: VersionStore;
  readonly progress: Progress;
  readonly limits: Limits;
  readonly leases: StoredLeases;
  readonly fixed: FixedLeases;
  readonly attachments: Attachments;
  readonly records: Records;
  readonly responses: Responses;
  readonly snapshots: OpenSnapshots;
  readonly auth: Auth;
  readonly alarms: Alarms;
  readonly tokens: Tokens;
  readonly settings: Settings;
  readonly calls: Calls;
  readonly counts: Counts;
  readonly recent: RecentReads;
  /** `history` is null until this instance has computed a hash. */
  readonly hashed: { history: HashCheckpoint | null };
  /** Set before each command. */
  readonly stamp: Stamp;
}
