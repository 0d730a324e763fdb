/** Adds a tenant's API tokens after it was restored without them, because their secret was not set. */

import { BadSnapshot } from '../../backup/format.ts';
import { keysName } from '../../backup/keys.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { prepareTenantChange } from '../../group/prepare.ts';
import { withOwnDeadline } from '../jobs/budget.ts';
import { submit } from '../membership.ts';
import type { ControlContext } from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import type { RestoreNote, RestoreOrigin } from '../rows/tenant-restore.ts';
import type { TenantBackups } from './choice.ts';
import { reviveAdvice } from './eligibility.ts';
import { tokensIn } from './load.ts';
import { isDeletedEntry } from './records.ts';
import { lossNote } from './report.ts';

export const noTokensNote = () =>
  lossNote(
    `its backup has no tokens that ${keysName} or ${spelled('BACKUP_SECRET')} decrypts, so they will have to be reissued`,
  );

/**
 * Returns a note if the tokens cannot be added. It is idempotent. Throws Unfinished or
 * StorageError.
 */
export async function addTokens(
  context: ControlContext,
  entry: BackupEntry,
  origin: RestoreOrigin,
  backups: TenantBackups,
): Promise<RestoreNote | undefined> {
  const stored = backups.named(origin.backup);
  const tokens =
    stored &&
    (await tokensIn(context.env, entry.id, stored).catch((error) => {
      if (!(error instanceof BadSnapshot)) throw error;
    }));
  if (!tokens) return noTokensNote();
  if (tokens.length > 0 && isDeletedEntry(entry))
    return lossNote(
      `tokens cannot be added to a deleted tenant; to get them, ${reviveAdvice(entry)}`,
    );
  for (const value of tokens) {
    const request = prepareTenantChange({ case: 'createToken', value });
    await submit(withOwnDeadline(context), origin.id ?? entry.id, request);
  }
  return undefined;
}
