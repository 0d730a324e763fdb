/** A tenant's entry in a backup of the registry. A restore keeps it in the tenant's row (restore.ts). */
import type { TenantId } from '../../common/protocol/member.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';
import type { TenantRecord } from './record.ts';

export interface BackupEntry {
  readonly name: string;
  readonly id: TenantId;
  /** Absent for `default` and implicit tenants. */
  readonly record?: Pick<TenantRecord, 'tenant' | 'growsWithNodes' | 'stateBefore'>;
  /** Its history was `fit` at its newest backup. This counts only if it has no record. */
  readonly fits?: true | undefined;
  readonly usage?: TenantUsage | undefined;
  /**
   * Another deployment may use the same directory, so only backups that match one of these are the
   * tenant's.
   */
  readonly selectors: readonly BackupSelector[];
  /** The name of its newest backup, or null if it has none. Absent if unknown. */
  readonly newest?: string | null;
  /** Backups that have later dates than `newest`, but existed before it. */
  readonly replaced?: readonly string[] | undefined;
  /**
   * A restore sets this and the next field (restore/unlisted.ts). This one means that the tenant is
   * known only by its backup directory.
   */
  readonly isUnlisted?: true;
  /** The tenant is a predecessor of an unlisted one, so it is restored as a deleted tenant. */
  readonly isSuperseded?: true;
}

/** Both times are inclusive. */
export interface BackupSelector {
  /** A Raft group, `none` for backups whose names have none, or `any`. */
  readonly group: string;
  readonly fromMs: number;
  /** If this is absent, the restore chooses the limit (restore/source.ts). */
  readonly untilMs?: number;
}
