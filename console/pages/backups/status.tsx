/** The state of the deployment's backups, and the warnings that come with it. */

import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import { adminBase, call } from '../../core/service.ts';
import { type QueryResult, useQuery } from '../../shared/query.tsx';
import './backups.css';

export type BackupSchedule = NonNullable<BackupStatus['schedule']>;

export type BackupStatus = Admin['backupStatus'];

/** Increases when a restore of the deployment starts, finishes or is dismissed. */
export const restoreChanges = signal(0);

export const fetchBackupStatus = (signal?: AbortSignal): Promise<BackupStatus> =>
  call(`${adminBase}/backups/status`, signal && { signal });

export const useBackupStatus = (everyMs = 0): QueryResult<BackupStatus> =>
  useQuery(fetchBackupStatus, [restoreChanges.value, everyMs], everyMs);

export function BackupWarnings(props: {
  status: Pick<BackupStatus, 'warnings'> | null;
}): JSX.Element {
  return (
    <>
      {props.status?.warnings.map((text) => (
        <p key={text} class="backup-notice">
          {sentence(text)}
        </p>
      ))}
    </>
  );
}

/** The API's messages start in lowercase and have no period. */
export const sentence = (text: string): string =>
  text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, '.');
