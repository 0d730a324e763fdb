import { spelled } from '../../common/settings/variable-names.ts';
import { advanceRound } from '../../control/backups/round.ts';
import { allDestinations, noDestination, scheduleOf } from '../../control/backups/storage.ts';
import { isRunning, readRestore } from '../../control/rows/restore.ts';
import { type Call, json } from '../routing/call.ts';
import { Refusal } from '../routing/problems.ts';

export async function serveBackupNow(call: Call): Promise<Response> {
  if (scheduleOf(call.env) === 'off')
    throw new Refusal(
      'bad-request',
      `scheduled backups are off; set ${spelled('BACKUP_EVERY')} and ${spelled('BACKUP_TO')}`,
    );
  if (allDestinations(call.env).length === 0) throw new Refusal('bad-request', noDestination());
  if (isRunning(await readRestore(call)))
    throw new Refusal('restore-running', 'backups are paused until the restore has finished');
  return json({ round: await advanceRound(call, { isRequested: true }) }, {}, 202);
}
