/** Opens a member's state machine, and replays the log to where the previous instance left it. */

import type { Sql } from '../../kv/common/sql.ts';
import type { Limits } from '../../kv/state/store.ts';
import { StateMachine } from '../../kv/state-machine.ts';
import type { LogIndex } from '../../raft/types.ts';
import { writeRefusal } from '../write-refusals.ts';
import { dataOf, isReplayable } from './entries.ts';
import { LogRows } from './log-rows.ts';

/** The replay reads entries in batches of this total size. */
const bytesMax = 1_024 * 1_024;

/** `applied` is the applied index of an earlier state machine in this instance. */
export function openMachine(
  sql: Sql,
  limits: Partial<Limits> = {},
  rulesVersion?: number,
  applied: LogIndex = 0,
): StateMachine {
  const log = new LogRows(sql, 0);
  const machine = StateMachine.open(sql, limits, rulesVersion);
  const committed = Math.max(applied, log.committedThen);
  const refusedAt = replay(machine, log, committed, machine.lastRevisionInRows);
  if (refusedAt === null) return machine;
  const whole = StateMachine.open(sql, limits, rulesVersion);
  replay(whole, log, refusedAt - 1);
  return whole;
}

/** For the only member of a group, whose log is committed up to its `last` entry. */
export function applyWholeLog(sql: Sql, machine: StateMachine, last: LogIndex): void {
  const refusedAt = replay(machine, new LogRows(sql, 0), last);
  if (refusedAt !== null) throw new Error(`the storage has no room to apply entry ${refusedAt}`);
}

/**
 * Applies committed entries whose effects the tables may lack: those up to index `to`, and further ones until
 * the store has reached `revision`. If the storage refuses a write, returns the index of that entry.
 */
function replay(machine: StateMachine, log: LogRows, to: LogIndex, revision = 0): LogIndex | null {
  const isBehind = () => machine.appliedIndex < to || machine.revision < revision;
  while (isBehind()) {
    const last = machine.revision < revision ? Number.MAX_SAFE_INTEGER : to;
    const entries = log.entries(machine.appliedIndex + 1, last, bytesMax, Number.MAX_SAFE_INTEGER);
    if (entries.length === 0) return null;
    for (const entry of entries) {
      // Other entries are saved in the turn that applies them.
      if (!isBehind() || !isReplayable(entry)) return null;
      try {
        if (!machine.replay(entry.index, dataOf(entry)).ok) return null;
      } catch (error) {
        if (!writeRefusal(error)) throw error;
        return entry.index;
      }
    }
  }
  return null;
}
