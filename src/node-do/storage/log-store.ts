/**
 * The durable half of the core: the log (log-rows.ts), and the rows of raft_hard_state,
 * raft_configuration and raft_snapshot.
 *
 * Methods that write are called within the turn's transaction. `boot` reads a fixed number of rows,
 * whatever the length of the log.
 */

import type { Sql } from '../../kv/common/sql.ts';
import { DamagedRow } from '../../kv/storage/bytes.ts';
import { noEffects } from '../../raft/effects.ts';
import type {
  BootState,
  Configuration,
  Effects,
  HardState,
  LogIndex,
  MemberId,
  SnapshotMeta,
  Term,
} from '../../raft/types.ts';
import { decodeConfiguration, encodeConfiguration } from '../codec.ts';
import type { LeaderInstance } from './identity.ts';
import { endOfLog, LogRows } from './log-rows.ts';
import {
  clearedTable,
  compactionNoteTable,
  lastReportTable,
  leaverTable,
  usedDayTable,
  witnessTable,
} from './schema.ts';

type LogPosition = BootState['logStart'];

/**
 * Writes the rows that a new member begins with: term 0, and the founding configuration at index 0.
 */
export function initialize(sql: Sql, founding: Configuration): void {
  sql.run('INSERT INTO raft_hard_state VALUES (1, 0, NULL, NULL, 0, 0, 0, 0)');
  sql.run('INSERT INTO raft_configuration VALUES (0, ?)', encodeConfiguration(founding));
}

/**
 * Writes the rows of the first member of a group that starts from a snapshot. Its log begins in a
 * new term after `index`, which another log has reached.
 */
export function initializeAfter(sql: Sql, index: LogIndex, founding: Configuration): void {
  const term = 1;
  initialize(sql, founding);
  new LogStore(sql).reset({ id: '', index, term, configuration: founding });
  sql.run('UPDATE raft_hard_state SET term = ?', term);
}

/**
 * Recovery from a lost quorum. The survivor's log gets two entries in a new term: a configuration
 * of the survivor alone, and the new group's first commands. Campaigning with that log, the
 * survivor wins alone and commits everything.
 */
export function takeOver(
  sql: Sql,
  configuration: Configuration,
  commands: Uint8Array,
  now: number,
): void {
  const log = new LogStore(sql);
  const { hardState, last } = log.boot();
  const term = Math.max(hardState.term, last.term) + 1;
  const effects = {
    ...noEffects(),
    hardState: { term, vote: null, termLeader: null, termLeaderBoot: 0 },
    append: [
      { index: last.index + 1, term, payload: { type: 'configuration', configuration } as const },
      { index: last.index + 2, term, payload: { type: 'data', data: commands } as const },
    ],
  };
  log.persist(effects, now);
  // These removed members belonged to the old group.
  sql.run(leaverTable.drop);
}

const tables = [
  'raft_log',
  'raft_hard_state',
  'raft_configuration',
  'raft_snapshot',
  'lease_deadline',
];

/** Deletes a member's own tables, so that its slot can hold another member. */
export function clearLog(sql: Sql): void {
  for (const table of tables) sql.run(`DELETE FROM ${table}`);
  for (const table of [
    clearedTable,
    compactionNoteTable,
    lastReportTable,
    leaverTable,
    usedDayTable,
    witnessTable,
  ])
    sql.run(table.drop);
}

/** The leader of a term, and the wall time at which this member learned of it. */
export interface LeaderMark {
  readonly term: Term;
  readonly leader: MemberId | null;
  readonly at: number;
}

export class LogStore {
  readonly rows: LogRows;
  private readonly sql: Sql;
  /** The value that is stored on disk. */
  mark: LeaderMark = { term: 0, leader: null, at: 0 };
  /** The value that is stored on disk. */
  private vote: MemberId | null = null;

  constructor(sql: Sql, packedBytesMax = 0, isValid?: (data: Uint8Array) => boolean) {
    this.sql = sql;
    this.rows = new LogRows(sql, packedBytesMax, isValid);
  }

  /** `leaderInstance` is the one that `saveBoot` has saved. */
  boot(
    leaderInstance: LeaderInstance | null = null,
  ): Omit<BootState, 'applied' | 'receiving' | 'canApply'> {
    const { hardState, logStart } = this.loadHardState(leaderInstance);
    return {
      hardState,
      logStart,
      last: endOfLog(this.sql) ?? logStart,
      configurations: this.sql
        .all('SELECT idx, data FROM raft_configuration ORDER BY idx DESC LIMIT 2')
        .map(([index, data]) => ({
          index: Number(index),
          configuration: decodeConfiguration(data as Uint8Array),
        }))
        .reverse(),
      snapshot: this.loadSnapshot(),
    };
  }

  private loadHardState(leaderInstance: LeaderInstance | null): {
    hardState: HardState;
    logStart: LogPosition;
  } {
    const row = this.sql.first(
      `SELECT term, vote, term_leader, term_leader_boot, start_index, start_term, marked_at
       FROM raft_hard_state`,
    );
    if (!row) throw new DamagedRow('the hard state is missing');
    const [term, vote, termLeader, termLeaderBoot, startIndex, startTerm, markedAt] = row;
    const leader = termLeader as MemberId | null;
    this.mark = { term: Number(term), leader, at: Number(markedAt) };
    this.vote = vote as MemberId | null;
    const newestBoot = leaderInstance && leaderInstance.leader === leader ? leaderInstance.boot : 0;
    return {
      hardState: {
        term: Number(term),
        vote: this.vote,
        termLeader: leader,
        termLeaderBoot: Math.max(Number(termLeaderBoot), newestBoot),
      },
      logStart: { index: Number(startIndex), term: Number(startTerm) },
    };
  }

  private loadSnapshot(): SnapshotMeta | null {
    const row = this.sql.first('SELECT id, idx, term, configuration FROM raft_snapshot');
    if (!row) return null;
    const [id, index, term, configuration] = row;
    return {
      id: String(id),
      index: Number(index),
      term: Number(term),
      configuration: decodeConfiguration(configuration as Uint8Array),
    };
  }

  /**
   * Saves the hard state, the truncation and new entries. Installing a snapshot calls `reset`
   * first. A known leader's new boot number is left to `saveBoot` (identity.ts). For `committed`,
   * see `LogRows.append`.
   */
  persist(
    { hardState, truncateFrom, append }: Effects,
    now: number,
    committed: LogIndex | null = null,
  ): void {
    const { sql } = this;
    if (hardState && !this.newLeaderInstanceIn(hardState)) this.saveHardState(hardState, now);
    if (truncateFrom !== null) {
      this.rows.truncate(truncateFrom);
      sql.run('DELETE FROM raft_configuration WHERE idx >= ?', truncateFrom);
    }
    this.rows.append(append, committed);
    for (const { index, payload } of append)
      if (payload.type === 'configuration') this.saveConfiguration(index, payload.configuration);
  }

  /** Returns the leader's new instance if nothing else in the hard state has changed. */
  newLeaderInstanceIn(hardState: HardState | null): LeaderInstance | null {
    if (!hardState) return null;
    const { term, vote, termLeader: leader, termLeaderBoot: boot } = hardState;
    const { mark } = this;
    const hasChanged = term !== mark.term || leader !== mark.leader || vote !== this.vote;
    return leader === null || hasChanged ? null : { leader, boot };
  }

  private saveHardState({ term, vote, termLeader, termLeaderBoot }: HardState, now: number): void {
    this.vote = vote;
    if (term !== this.mark.term || termLeader !== this.mark.leader)
      this.mark = { term, leader: termLeader, at: now };
    this.sql.run(
      `UPDATE raft_hard_state
       SET term = ?, vote = ?, term_leader = ?, term_leader_boot = ?, marked_at = ?`,
      term,
      vote,
      termLeader,
      termLeaderBoot,
      this.mark.at,
    );
  }

  /** Makes this leader's leases count as if its term began now. */
  renewMark(now: number): void {
    this.mark = { ...this.mark, at: now };
    this.sql.run('UPDATE raft_hard_state SET marked_at = ?', now);
  }

  private saveConfiguration(index: LogIndex, configuration: Configuration): void {
    const data = encodeConfiguration(configuration);
    this.sql.run('INSERT INTO raft_configuration VALUES (?, ?)', index, data);
  }

  /** An installed snapshot replaces the whole log (consensus rule 5). */
  reset({ index, term, configuration }: SnapshotMeta): void {
    this.rows.clear();
    this.sql.run('DELETE FROM raft_configuration');
    this.saveConfiguration(index, configuration);
    this.moveStart({ index, term });
  }

  /**
   * Deletes the entries up to the new start of the log, and the configurations that only they
   * needed.
   */
  compact(start: LogPosition): void {
    this.rows.deleteUpTo(start.index);
    this.sql.run(
      `DELETE FROM raft_configuration WHERE idx < (
         SELECT max(idx) FROM raft_configuration WHERE idx <= ?)`,
      start.index,
    );
    this.moveStart(start);
  }

  private moveStart({ index, term }: LogPosition): void {
    this.sql.run('UPDATE raft_hard_state SET start_index = ?, start_term = ?', index, term);
  }

  saveSnapshot({ id, index, term, configuration }: SnapshotMeta): void {
    this.sql.run(
      'INSERT OR REPLACE INTO raft_snapshot VALUES (1, ?, ?, ?, ?)',
      id,
      index,
      term,
      encodeConfiguration(configuration),
    );
  }

  forgetSnapshot(): void {
    this.sql.run('DELETE FROM raft_snapshot');
  }

  /** The configuration in force at an applied index. */
  configurationAt(index: LogIndex): Configuration {
    const row = this.sql.first(
      'SELECT data FROM raft_configuration WHERE idx <= ? ORDER BY idx DESC LIMIT 1',
      index,
    );
    if (!row) throw new DamagedRow(`no configuration at ${index}`);
    return decodeConfiguration(row[0] as Uint8Array);
  }
}
