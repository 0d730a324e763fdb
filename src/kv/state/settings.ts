/**
 * The settings that the operator wants of the tenant, as the group keeps them. They decide whether
 * data may be read and written at all.
 */
import { fromBinary, toBinary } from '@bufbuild/protobuf';
import type { Command } from '../../api/gen/command_pb.js';
import { AlarmType } from '../../api/gen/maintenance_pb.js';
import {
  TenantSettings_State as State,
  type TenantChange,
  type TenantSettings,
  TenantSettingsSchema,
} from '../../api/gen/tenant_pb.js';
import { deletionRulesVersion, settingsRulesVersion } from '../common/batch.ts';
import { kinds, type Records } from './records.ts';
import { failure, type Outcome, type Store } from './store.ts';

const noName = '';
const refusals = {
  [State.ACTIVE]: null,
  [State.SUSPENDED]: 'TenantSuspended',
  [State.DELETED]: 'TenantDeleted',
} as const;

export type Closed = 'TenantSuspended' | 'TenantDeleted';

export class Settings {
  private readonly records: Records;
  private cached: TenantSettings | null;
  private cachedAt: number;

  /** Reads the settings at once, so that no request has to. */
  constructor(records: Records) {
    this.records = records;
    this.cachedAt = records.changeCountOf(kinds.settings);
    this.cached = this.read();
  }

  /** The settings that were applied last, if any. */
  get current(): TenantSettings | null {
    const changeCount = this.records.changeCountOf(kinds.settings);
    if (this.cachedAt !== changeCount) this.cached = this.read();
    this.cachedAt = changeCount;
    return this.cached;
  }

  /** Why data can be neither read nor written; null: they can. */
  get refusal(): Closed | null {
    return refusals[this.current?.state ?? State.ACTIVE];
  }

  /** 0: as the deployment has it. */
  get quotaBytes(): number {
    return Number(this.current?.quotaBytes ?? 0n);
  }

  private read(): TenantSettings | null {
    const data = this.records.get(kinds.settings, noName);
    return data && fromBinary(TenantSettingsSchema, data);
  }
}

/** Only the operator may send it, whether auth is enabled or not. */
export function isOfSettings({ change }: TenantChange): boolean {
  return change.case === 'applySettings';
}

/** The first rules that know the settings. */
export function rulesOfSettings({ change }: TenantChange): number {
  const closes = change.case === 'applySettings' && change.value.state === State.DELETED;
  return closes ? deletionRulesVersion : settingsRulesVersion;
}

/** Answers with the settings that hold now. `index`: of the log entry. */
export function applySettings(
  { records, settings, leases, alarms, progress }: Store,
  wanted: TenantSettings,
  index: number,
): Outcome<TenantSettings> {
  const { current, refusal } = settings;
  if (wanted.revision === 0n || !(wanted.state in refusals)) return failure('NotCapable');
  if (current && current.tenantId !== wanted.tenantId) return failure('PermissionDenied');
  if (current && current.revision >= wanted.revision) return { ok: true, response: current };
  const isOtherQuota = wanted.quotaBytes !== (current?.quotaBytes ?? 0n);
  // The leader raises it again if there is no room by the new quota either.
  if (isOtherQuota && progress.rulesVersion >= deletionRulesVersion)
    for (const alarm of alarms.list(AlarmType.NOSPACE)) alarms.clear(alarm, index);
  records.put(kinds.settings, noName, toBinary(TenantSettingsSchema, wanted), index);
  if (refusal !== null && settings.refusal === null) leases.beginAnew();
  return { ok: true, response: wanted };
}

/**
 * Why the command is refused; null: it is not. The expiry of a lease is refused too, because nobody
 * could keep the lease alive. A command that takes effect once may have its answer already, so the
 * command within it is judged where it is applied.
 */
export function refusedBySettings(
  { settings }: Pick<Store, 'settings'>,
  { op }: Command,
): Closed | null {
  switch (op.case) {
    case 'auth':
      return settings.refusal === 'TenantDeleted' ? settings.refusal : null;
    case 'tenant':
      return settings.refusal === 'TenantDeleted' && !isOfSettings(op.value)
        ? settings.refusal
        : null;
    case 'put':
    case 'deleteRange':
    case 'txn':
    case 'leaseGrant':
    case 'leaseRevoke':
    case 'leaseExpire':
    case 'revert':
      return settings.refusal;
    default:
      return null;
  }
}
