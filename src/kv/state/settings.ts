/**
 * The operator's settings for the tenant, as the group stores them, and the state of a migration
 * from etcd. Together they decide whether data may be read and written at all.
 */
import { fromBinary, toBinary } from '@bufbuild/protobuf';
import { AlarmType } from '../../common/gen/maintenance_pb.js';
import {
  type Migration,
  MigrationSchema,
  Migration_Phase as Phase,
} from '../../common/gen/migration_pb.js';
import {
  TenantSettings_State as State,
  type TenantSettings,
  TenantSettingsSchema,
} from '../../common/gen/tenant_pb.js';
import { deletionRulesVersion } from '../common/rules-versions.ts';
import type { Progress } from '../storage/schema.ts';
import type { Alarms } from './alarms.ts';
import type { StoredLeases } from './leases.ts';
import { failure, type Outcome } from './outcome.ts';
import { kinds, type Records } from './records.ts';

/** The parts of the store that this file uses. */
interface SettingsState {
  readonly records: Records;
  readonly settings: Settings;
  readonly leases: StoredLeases;
  readonly alarms: Alarms;
  readonly progress: Progress;
}

const noName = '';
const migrationName = 'migration';
const refusals = {
  [State.ACTIVE]: null,
  [State.SUSPENDED]: 'TenantSuspended',
  [State.DELETED]: 'TenantDeleted',
} as const;

export type ClosedError = 'TenantSuspended' | 'TenantDeleted';

interface Cached {
  readonly changeCount: number;
  readonly settings: TenantSettings | null;
  readonly migration: Migration | null;
}

export class Settings {
  private readonly records: Records;
  private cached: Cached;
  /** Rises when a migration begins to load a snapshot, which may skip revisions. Not replicated. */
  copiesBegun = 0;

  /** Reads the settings eagerly, so that no request has to. */
  constructor(records: Records) {
    this.records = records;
    this.cached = this.read();
  }

  /** The settings that were applied last, if any. */
  get current(): TenantSettings | null {
    return this.stored.settings;
  }

  /** Null unless the tenant is an unfinished copy of an etcd. */
  get migration(): Migration | null {
    return this.stored.migration;
  }

  /** `index` is the log index of the entry that is being applied. */
  setMigration(migration: Migration | null, index: number): void {
    const { records } = this;
    if (!migration) records.delete(kinds.settings, migrationName, index);
    else records.put(kinds.settings, migrationName, toBinary(MigrationSchema, migration), index);
  }

  /** The error for both reads and writes, or null if reads are allowed. */
  get refusal(): ClosedError | 'TenantCopying' | null {
    const { settings, migration } = this.stored;
    const isCopying = migration !== null && migration.phase !== Phase.FOLLOWING;
    return closedErrorOf(settings) ?? (isCopying ? 'TenantCopying' : null);
  }

  /**
   * The error for writes and lease renewals, or null if they are allowed. No lease expires while it
   * is set.
   */
  get writeRefusal(): ClosedError | 'TenantMigrating' | null {
    const { settings, migration } = this.stored;
    return closedErrorOf(settings) ?? (migration && 'TenantMigrating');
  }

  /** The error if the operator has suspended or deleted the tenant, or null. */
  get closed(): ClosedError | null {
    return closedErrorOf(this.current);
  }

  /** The ID of the tenant that has replaced this one, or an empty string. */
  get replacedBy(): string {
    return this.current?.replacedBy ?? '';
  }

  /** The tenant's quota, or 0 for the deployment's default. */
  get quotaBytes(): number {
    return Number(this.current?.quotaBytes ?? 0n);
  }

  private get stored(): Cached {
    if (this.cached.changeCount !== this.records.changeCountOf(kinds.settings))
      this.cached = this.read();
    return this.cached;
  }

  private read(): Cached {
    const { records } = this;
    const settings = records.get(kinds.settings, noName);
    const migration = records.get(kinds.settings, migrationName);
    return {
      changeCount: records.changeCountOf(kinds.settings),
      settings: settings && fromBinary(TenantSettingsSchema, settings),
      migration: migration && fromBinary(MigrationSchema, migration),
    };
  }
}

function closedErrorOf(settings: TenantSettings | null): ClosedError | null {
  return refusals[settings?.state ?? State.ACTIVE];
}

/** Returns the settings that are now in effect. `index` is the entry's log index. */
export function applySettings(
  { records, settings, leases, alarms, progress }: SettingsState,
  wanted: TenantSettings,
  index: number,
): Outcome<TenantSettings> {
  const { current, closed } = settings;
  if (wanted.revision === 0n || !(wanted.state in refusals)) return failure('NotCapable');
  if (current && current.tenantId !== wanted.tenantId) return failure('PermissionDenied');
  if (current && current.revision >= wanted.revision) return { ok: true, response: current };
  const hasQuotaChanged = wanted.quotaBytes !== (current?.quotaBytes ?? 0n);
  // The leader raises the alarm again if the new quota is exceeded too.
  if (hasQuotaChanged && progress.rulesVersion >= deletionRulesVersion)
    for (const alarm of alarms.list(AlarmType.NOSPACE)) alarms.clear(alarm, index);
  records.put(kinds.settings, noName, toBinary(TenantSettingsSchema, wanted), index);
  if (closed !== null && settings.closed === null) leases.restartTtls();
  return { ok: true, response: wanted };
}
