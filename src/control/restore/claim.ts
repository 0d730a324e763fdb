/**
 * Claims the ID and the name of a tenant in a backup (src/control/restore/README.md#claiming-an-id-and-a-name).
 * Clients may have created empty groups under them. `take` vacates those groups, and `undo` gives
 * the claim up, for example because a client has written to one first.
 */

import type { TenantId } from '../../common/protocol/member.ts';
import { reportsOnce } from '../../common/reports/usage.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { groupStatus, witnessesOf } from '../../group/status.ts';
import { withOwnDeadline } from '../jobs/budget.ts';
import { moveGroup } from '../members/group-move.ts';
import { applySettings } from '../members/settings.ts';
import { wipeSlots } from '../members/slots.ts';
import { type ControlContext, commit, implicitKey, readRow, tenantKey } from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import { isReachedByName } from '../rows/implicit.ts';
import { retiredKey, usageKey } from '../rows/record.ts';
import { dropRecord, readRecord, writeRecord } from '../rows/records.ts';
import {
  deletedNote,
  isPlaceholder,
  isPlaceholderFor,
  parseOrFailed,
  type RestoreNote,
  resultOf,
  serializeTenantRestore,
  tenantRestoreKey,
} from '../rows/tenant-restore.ts';
import { replaceableRecord } from '../tenants/current.ts';
import { firstIdOf } from '../tenants/names.ts';
import { closePredecessors, takeName } from '../tenants/take-name.ts';
import { relistImplicit } from '../usage/relist.ts';
import {
  isDeletedHere,
  isFirstIdInUse,
  isHiddenByFirstId,
  occupiedNotes,
  survivorOf,
} from './eligibility.ts';
import { RestoreProgress } from './progress.ts';
import {
  defaultRecord,
  envOfEntry,
  isDeletedEntry,
  placeholderOf,
  restoredRecord,
} from './records.ts';
import { vacate } from './vacate.ts';

export class TenantClaim {
  private readonly base: ControlContext;
  private readonly progress: RestoreProgress;

  constructor(context: ControlContext, progress: RestoreProgress) {
    this.base = context;
    this.progress = progress;
  }

  private get context(): ControlContext {
    return withOwnDeadline(this.base);
  }

  /** A context that creates objects in the tenant's regions. */
  private get regionalContext(): ControlContext {
    const { state } = this.progress.row;
    const { env } = this.base;
    return { ...this.context, env: 'entry' in state ? envOfEntry(env, state.entry) : env };
  }

  /** Moves a tenant whose eligibility is `free` to the step `loading`, or returns a new obstacle. */
  take(entry: BackupEntry): Promise<RestoreNote | undefined> {
    return isDeletedEntry(entry) ? this.takeId(entry) : this.takeIdAndName(entry);
  }

  /** Returns any obstacle that has appeared since `take`. */
  async findNewObstacle(entry: BackupEntry): Promise<RestoreNote | undefined> {
    if (entry.record === undefined) return undefined;
    if (isDeletedEntry(entry))
      return (await this.isIdRegistered()) ? occupiedNotes.written : undefined;
    const holder = await this.readHolder(entry.name);
    if (holder?.tenant.id !== entry.id) return deletedNote;
    return (await isHiddenByFirstId(this.context, entry)) ? occupiedNotes.name : undefined;
  }

  /** Leaves the ID to the tenant that was here. If that had a record, it gets the backup's. */
  async undo({ name, id, record }: BackupEntry): Promise<void> {
    await this.regrow();
    const holder = await this.readHolder(name);
    if (holder === null) return this.unretireName(name);
    if (!isPlaceholderFor(holder, id)) return;
    if (!record || !this.progress.row.vacated?.hadRecord) {
      await dropRecord(this.context, holder);
      // The placeholder has kept the tenant's reports from their row, and the next one may follow the next round.
      const { backupEveryMs } = configOf(this.base.env);
      if (reportsOnce(backupEveryMs) || (await isReachedByName(this.context, name)))
        await relistImplicit(this.context, name);
      return this.unretireName(name);
    }
    const { tenant, ...flags } = restoredRecord(this.base.env, record);
    await writeRecord(this.context, holder, { ...flags, tenant: { ...tenant, state: 'active' } });
  }

  /**
   * If only the registry was lost, the tenant's group is still open, and its tokens lead there. This gives it a
   * record again, so that no other group gets the name without closing it (consensus-rules.md 19).
   */
  async registerSurvivor(entry: BackupEntry, isReplacing: boolean): Promise<void> {
    const { env } = this.base;
    const { name, record } = entry;
    if (isDeletedEntry(entry) || (await readRow(this.context, tenantKey(name)))) return;
    const id = await survivorOf(this.context, entry.id);
    if (id === null) return;
    // A creation checks a name's first ID for data, but cannot find a generated one.
    if (id === name && !(record && isReplacing)) return;
    // A tenant without a record may have the name, unless the name's first group is closed.
    const first = witnessesOf(await groupStatus(env, firstIdOf(name)));
    const isFirstClosed = first.some(({ isDeleted }) => isDeleted);
    if (!isFirstClosed && (await replaceableRecord(this.context, name))) return;
    const saved = restoredRecord(env, record ?? defaultRecord(env, name, id, dateMs()));
    // A successor may belong to another customer, so it does not accept the backup's certificates.
    const origin = { id, is_first: false };
    const tenant = id === entry.id ? saved.tenant : { ...saved.tenant, id, origin };
    // The group keeps any settings that are newer than the backup.
    const { revision } = await applySettings(this.context, tenant);
    const settled = { ...saved, tenant: { ...tenant, revision }, due: null, isResizing: false };
    await takeName(this.context, null, settled);
  }

  /** The step `retiring`: leaves tombstones at the ID, unless a tenant of this deployment has it. */
  async retireId(isFinalAttempt: boolean): Promise<void> {
    const { id, name, state } = this.progress.row;
    const isRegistered = await this.isIdRegistered();
    // That tenant may be empty, and about to lose its record to the name's restored holder.
    if (isRegistered && !isFinalAttempt) return;
    if (!isRegistered && (await this.vacate()) === 'vacant') {
      if (id === firstIdOf(name)) await this.retireName(name);
      await wipeSlots(this.context, id);
    } else {
      await this.regrow();
      if ((await readRow(this.context, tenantKey(name))) === null) await this.unretireName(name);
    }
    const entry = state.step === 'retiring' && state.deletedEntry;
    if (!entry) return this.progress.remove();
    await this.progress.save({
      state: { step: 'deleted', entry },
      failures: undefined,
      vacated: undefined,
    });
  }

  /** For a deleted tenant that is not restored. Without tombstones, the holder's clients would wait. */
  async retireIfFirstId(): Promise<void> {
    const { id, name } = this.progress.row;
    if (id !== firstIdOf(name) || (await this.isIdRegistered())) return;
    if ((await this.vacate()) === 'vacant') await wipeSlots(this.context, id);
  }

  /** Removes the ID's group if it is empty. Saves its size first, for `regrow`. */
  vacate(): Promise<'vacant' | 'used'> {
    return vacate(this.regionalContext, this.progress.row.id, async (members) => {
      const { vacated } = this.progress.row;
      if (vacated?.members === undefined)
        await this.progress.save({ vacated: { ...vacated, members } });
      await this.reopenIfUndeleted();
    });
  }

  private async takeId(entry: BackupEntry): Promise<RestoreNote | undefined> {
    // An empty tenant with this ID may yet lose its record to the name's restored holder.
    if (!(await this.isIdRegistered()) && (await this.vacate()) === 'used')
      return occupiedNotes.written;
    return this.progress.save({ state: { step: 'loading', entry } }).then(() => undefined);
  }

  private async takeIdAndName(entry: BackupEntry): Promise<RestoreNote | undefined> {
    const { name, id, record } = entry;
    // `takeName` does this too, but an implicit tenant has no record, and serves without that call.
    await closePredecessors(this.context, entry);
    const holder = await this.readHolder(name);
    if ((await this.vacate()) === 'used') return occupiedNotes.written;
    const hasOtherId = holder !== null && holder.tenant.id !== id;
    if (hasOtherId && (!record || (await this.vacateOtherId(holder.tenant.id)) === 'used'))
      return occupiedNotes.name;
    const hadRecord = holder?.tenant.id === id && !isPlaceholder(holder);
    const vacated = { ...this.progress.row.vacated, ...(hadRecord && { hadRecord }) };
    const loading = { state: { step: 'loading', entry }, vacated } as const;
    if (record === undefined) await this.progress.save(loading);
    else {
      const placeholder = placeholderOf(this.base.env, record);
      const staleReports = [usageKey(name), implicitKey(name)];
      await this.progress.saveWithRecord(loading, holder, placeholder, { drop: staleReports });
    }
    return undefined;
  }

  /** The ID first gets a row with the step `retiring`, so that clients cannot create its group again. */
  private async vacateOtherId(id: TenantId) {
    const { run, name } = this.progress.row;
    const key = tenantRestoreKey(id);
    let stored = await readRow(this.context, key);
    if (stored === null || resultOf(parseOrFailed(stored).state) !== 'waiting') {
      const text = serializeTenantRestore({ run, name, id, state: { step: 'retiring' } });
      const unchanged = [[key, stored?.modRevision ?? 0n]] as const;
      const modRevision = await commit(this.context, { unchanged, put: [[key, text]], drop: [] });
      stored = { key, text, modRevision };
    }
    return new TenantClaim(this.base, new RestoreProgress(this.base, stored)).vacate();
  }

  /** Deleting a placeholder raises its revision and closes its group, which would refuse to shrink. */
  private async reopenIfUndeleted(): Promise<void> {
    const { name, id, state } = this.progress.row;
    const saved = 'entry' in state ? state.entry.record?.tenant : undefined;
    const holder = await this.readHolder(name);
    if (saved && holder && isPlaceholderFor(holder, id) && holder.tenant.revision > saved.revision)
      await applySettings(this.context, { ...holder.tenant, state: 'suspended' });
  }

  /** Restores the group's size, because a client has written to it while it was being shrunk. */
  private async regrow(): Promise<void> {
    const { id, vacated: { members = 1 } = {} } = this.progress.row;
    if (members > 1) await moveGroup(this.regionalContext, id, { size: members });
  }

  /** The name's first ID must be vacant, because a retired name hides an implicit tenant from backups. */
  private async retireName(name: string): Promise<void> {
    if (await readRow(this.context, retiredKey(name))) return;
    await this.progress.save({}, { put: [[retiredKey(name), '']], drop: [implicitKey(name)] });
  }

  /** The import has marked the name as retired, which would hide the implicit tenant that now has it. */
  private async unretireName(name: string): Promise<void> {
    const key = retiredKey(name);
    if ((await readRow(this.context, key)) === null) return;
    if (await isFirstIdInUse(this.context, name))
      await commit(this.context, { unchanged: [[tenantKey(name), 0n]], put: [], drop: [key] });
  }

  private async isIdRegistered(): Promise<boolean> {
    const { name, id } = this.progress.row;
    return (await this.readHolder(name))?.tenant.id === id || isDeletedHere(this.context, id);
  }

  private readHolder(name: string) {
    return readRecord(this.context, tenantKey(name));
  }
}
