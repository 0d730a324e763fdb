/** Warns operators on every page that the deployment may have lost its data. */
import type { JSX } from 'preact';
import { hrefOf, route } from '../../core/route.ts';
import { formatTimestamp } from '../../shared/text.ts';
import { useBackupStatus } from './status.tsx';

export function StartedEmpty(): JSX.Element | null {
  const newest = useBackupStatus().data?.started_empty?.newest_backup_at;
  if (!newest) return null;
  return (
    <p class="banner" role="alert">
      <b>This deployment started empty, but backups exist.</b> The newest is from{' '}
      {formatTimestamp(Date.parse(newest))}.{' '}
      {route.value.page !== 'backups' && (
        <a class="link" href={hrefOf({ tenant: null, page: 'backups', path: '', options: {} })}>
          Restore from backups
        </a>
      )}
    </p>
  );
}
