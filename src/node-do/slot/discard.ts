/**
 * Deletes the data of a member that has left its group. Deleting a gigabyte takes seconds, and
 * would stall every object in the same process, such as the tenant's new leader. So most of the
 * data is deleted in short turns.
 */
import { StateMachine } from '../../kv/state-machine.ts';
import { deleteSomeVersions } from '../../kv/upkeep/garbage.ts';
import type { Platform } from '../platform.ts';
import { loadIdentity, rewriteIdentity } from '../storage/identity.ts';
import { clearLog } from '../storage/log-store.ts';
import { hasSchema } from '../storage/schema.ts';

/** A smaller database is dropped at once, which the platform does not bill. */
const dropBytesMax = 16 * 1024 * 1024;
/** If this instance stops first, the alarm starts another, which continues. */
const resumeAfterMs = 60_000;

/**
 * Leaves only the tombstone, in a new file: deleted rows would stay readable in the old one. A crash in between
 * loses the tombstone, and then the slot's note stands in for it (loss.ts).
 */
export function eraseData(platform: Platform): void {
  const identity = loadIdentity(platform.sql);
  if (!platform.disk || !identity?.tombstone) return;
  platform.disk.erase();
  if (hasSchema(platform.sql)) throw new Error('the database file could not be erased');
  platform.transaction(() => rewriteIdentity(platform.sql, identity));
}

/** `isUnused` is checked in each turn, because the slot may get a new member meanwhile. */
export async function discardData(platform: Platform, isUnused: () => boolean): Promise<void> {
  for (let step = 1; ; step += 1) {
    await platform.yieldTurn();
    if (!isUnused() || !StateMachine.exists(platform.sql)) return;
    if (platform.disk) return eraseData(platform);
    const outcome = shrinkOrDrop(platform);
    if (outcome === 'dropped') {
      // Only an earlier step can have set the alarm.
      if (step > 1) platform.setAlarm(null);
      return;
    }
    platform.setAlarm(platform.wallTime() + resumeAfterMs);
  }
}

function shrinkOrDrop(platform: Platform): 'shrunk' | 'dropped' {
  const { sql } = platform;
  platform.transaction(() => {
    if (platform.databaseBytes() > dropBytesMax && deleteSomeVersions(sql) > 0) return;
    clearLog(sql);
    StateMachine.destroy(sql);
  });
  return StateMachine.exists(sql) ? 'shrunk' : 'dropped';
}
