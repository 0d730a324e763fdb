/** When and where scheduled backups are taken, and the button that starts a round now. */

import type { JSX } from 'preact';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import { adminBase, call } from '../../core/service.ts';
import { useBusy } from '../../shared/busy.ts';
import { clockTime } from '../../shared/text.ts';
import { notify, notifyWriteError } from '../../shared/toasts.tsx';
import type { BackupSchedule } from './status.tsx';

interface ScheduleProps {
  readonly schedule: BackupSchedule;
  readonly keyId: string | undefined;
  /** Null if the user may not start a round. */
  readonly onStarted: (() => void) | null;
}

export function Schedule({ schedule, keyId, onStarted }: ScheduleProps): JSX.Element {
  const { every, keep, destination, next_round_at: nextAt } = schedule;
  const [isBusy, run] = useBusy();
  const start = async () => {
    try {
      const { round } = await call<Admin['backupRound']>(`${adminBase}/backups`, {
        method: 'POST',
      });
      const status =
        round === 'started'
          ? 'Started backing up the tenants that have changed.'
          : 'A round of backups is already in progress, so yours follows it.';
      const retention =
        'The new backups, and the last ones before them, are kept for at least 7 days.';
      notify({ text: keep === null ? status : `${status} ${retention}` });
    } catch (error) {
      notifyWriteError(error, 'start the backups');
    }
    onStarted?.();
  };
  const facts = {
    Schedule: `Every ${every}`,
    'Next round': nextAt === null ? 'In progress' : clockTime(Date.parse(nextAt)),
    Retention: keep ?? 'All backups are kept',
    Destination: destination ?? 'None',
    ...(keyId && { 'Encryption key': keyId }),
  };
  return (
    <section class="card backups-schedule" aria-label="Schedule">
      {Object.entries(facts).map(([name, value]) => (
        <div key={name}>
          <h2>{name}</h2>
          <p>{value}</p>
        </div>
      ))}
      {onStarted && (
        <button type="button" class="framed" aria-disabled={isBusy} onClick={() => run(start)}>
          Back up now
        </button>
      )}
    </section>
  );
}
