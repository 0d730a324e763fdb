/**
 * Takes one tenant through the states of its restore (rows/tenant-restore.ts):
 *
 *   claiming → loading → (replacing →) (growing →) ended
 *
 * A tenant that cannot be loaded is `held`. Every step may be repeated.
 */

import { reasonOf, StorageError } from '../../backup/files.ts';
import type { Backup } from '../../backup/saved.ts';
import { defaultTenant } from '../../common/protocol/member.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { groupSize } from '../../group/env.ts';
import { groupOf } from '../../group/group.ts';
import { abandonTransfer, randomId } from '../../group/snapshot/write.ts';
import { isInitialized, memberStatus } from '../../group/status.ts';
import { holdRestored } from '../backups/retention.ts';
import { backupStatusKey } from '../backups/status.ts';
import { hasTime, withMoreTime, withOwnDeadline } from '../jobs/budget.ts';
import { Unfinished } from '../jobs/job.ts';
import type { Seat } from '../jobs/width.ts';
import { moveGroup } from '../members/group-move.ts';
import { placerOf } from '../members/region-placer.ts';
import { applySettings, settingsOf } from '../members/settings.ts';
import { InvalidRow, ignoreInvalidRow } from '../parse-row.ts';
import {
  type ControlContext,
  implicitKey,
  RegistryError,
  type Row,
  readRow,
  tenantKey,
} from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import {
  deletedKey,
  envFor,
  hasReadSettings,
  retiredKey,
  type Tenant,
  usageKey,
} from '../rows/record.ts';
import { readRecord, writeRecord } from '../rows/records.ts';
import type { Restore } from '../rows/restore.ts';
import {
  deletedNote,
  isPlaceholder,
  type Loading,
  type Replacing,
  type RestoreNote,
  type RestoreOrigin,
  type RestoreResult,
  type Transfer,
} from '../rows/tenant-restore.ts';
import { TenantError } from '../tenants/errors.ts';
import { finishChange, finishDeletion, tryStep } from '../tenants/steps.ts';
import { discardSuccessor } from '../tenants/successor.ts';
import { countVoters } from '../tenants/voters.ts';
import { reportCalls } from './calls.ts';
import { TenantBackups, type UsableBackup } from './choice.ts';
import { TenantClaim } from './claim.ts';
import {
  changedSinceNote,
  eligibilityOf,
  isReplaceable,
  isWorthReplacing,
  occupiedNotes,
  purgedUnrestoredNote,
  settingsRevisionOf,
  staleNote,
} from './eligibility.ts';
import { type LoadResult, loadBackup } from './load.ts';
import { type Patch, RestoreProgress } from './progress.ts';
import {
  envOfEntry,
  historyOfEntry,
  isDeletedEntry,
  restoredRecord,
  restoredTenant,
} from './records.ts';
import { chooseSuccessor, reserve, takeOver } from './replace.ts';
import { infoNote, joinNotes, lossNote } from './report.ts';
import { addTokens, noTokensNote } from './tokens.ts';
import { isFoundedBy } from './vacate.ts';

/** With the runner's backoff, a tenant is tried for about seven minutes. */
const failuresMax = 4;
/** Without this extra time, a distant tenant would leave its members to its own job, and few of those run at once. */
const distantGrowthMs = 8_000;
const stillCopying = 'its other members have not copied its data yet';

/**
 * `paused` means that the step's time is over. An error means that the tenant should be retried.
 */
export type RestoreStepResult = 'done' | 'paused' | { readonly error: string };

type Done = Extract<LoadResult, { kind: 'done' }>;

const ended = (
  result: Exclude<RestoreResult, 'waiting'>,
  note: RestoreNote | undefined,
): Patch => ({
  state: { step: 'ended', result },
  note,
  failures: undefined,
  vacated: undefined,
});

/** The data is in place. The report waits until the tenant is open and has its other members. */
const growing = (
  entry: BackupEntry,
  note: RestoreNote | undefined,
  origin: RestoreOrigin,
): Patch => ({
  ...ended('restored', note),
  state: { step: 'growing', entry },
  origin: { ...origin, lacksMembers: true },
});

export class TenantRestorer {
  private readonly seat: Seat;
  private readonly base: ControlContext;
  private readonly restore: Restore;
  private readonly progress: RestoreProgress;
  private readonly claim: TenantClaim;

  constructor(context: ControlContext, seat: Seat, restore: Restore, stored: Row) {
    this.base = context;
    this.seat = seat;
    this.restore = restore;
    this.progress = new RestoreProgress(context, stored);
    this.claim = new TenantClaim(context, this.progress);
  }

  private get context(): ControlContext {
    return withOwnDeadline(this.base);
  }

  /** While the restore is in its phase `claiming`, nothing is loaded. Throws only RegistryError, unless the seat is crowded. */
  async run(): Promise<RestoreStepResult> {
    const mayLoad = this.restore.phase === 'loading';
    try {
      for (;;) {
        const { state } = this.progress.row;
        if (state.step === 'retiring') return await this.claim.retireId(mayLoad).then(() => 'done');
        if (state.step === 'claiming') await this.begin(state.entry, state.transfer);
        else if (!mayLoad) return 'done';
        else if (state.step === 'growing') await this.addMembers(state.entry);
        else if (state.step === 'replacing') await this.replace(state);
        else if (state.step !== 'loading') return 'done';
        else if ((await this.load(state)) === 'paused') return 'paused';
      }
    } catch (error) {
      if (error instanceof RegistryError && !(error instanceof InvalidRow)) throw error;
      return this.countFailure(error);
    }
  }

  async countFailure(error: unknown): Promise<RestoreStepResult> {
    const { name, failures } = this.progress.row;
    const reason = reasonOf(error);
    const count = (failures?.count ?? 0) + 1;
    const isPermanent =
      error instanceof InvalidRow ||
      (error instanceof TenantError && error.problem !== 'not-ready') ||
      (error instanceof StorageError && !error.isTransient);
    // A large tenant's members are normally still copying at the first look.
    const isExpected = reason === stillCopying && count === 1;
    if (this.seat.isCrowded && !isPermanent && !isExpected) throw error;
    if (count >= failuresMax || isPermanent) {
      // After a timeout, `run` is still running. Another instance writes the result, so that `run`
      // gets a conflict.
      const other = new TenantRestorer(this.base, this.seat, this.restore, this.progress.stored);
      return other.fail(lossNote(reason)).then(() => 'done');
    }
    await this.progress.save({ failures: { count, error: reason } });
    return { error: reason.startsWith(`${name}: `) ? reason : `${name}: ${reason}` };
  }

  private async begin(entry: BackupEntry, transfer: Transfer | undefined): Promise<void> {
    const { origin } = this.progress.row;
    // An earlier run has loaded the backup, but did not learn that it had succeeded.
    if (transfer && (await isFoundedBy(this.context, entry.id, transfer.group)))
      return this.progress.save({ state: { step: 'loading', entry, transfer } });
    const { source, revives } = this.restore;
    const eligibility = await eligibilityOf(this.context, source, entry, origin, revives);
    // The purge may have begun after this run did.
    if (await purgedUnrestoredNote(this.context, this.restore, entry, this.progress.stored))
      return this.skip(entry, deletedNote);
    if (this.restore.replaces && isReplaceable(entry, eligibility))
      return this.beginReplacement(entry);
    switch (eligibility.kind) {
      case 'unsupported':
        return this.fail(eligibility.note);
      case 'occupied':
        return this.skip(entry, eligibility.note);
      case 'emptied':
        return this.beginReplacement(entry);
      case 'restored': {
        if (eligibility.fate === 'current') return this.review(entry, eligibility.origin);
        await this.claim.undo(entry);
        const backups = await TenantBackups.list(this.base.env, this.restore.source, entry);
        return this.progress.save(ended('restored', changedSinceNote(entry, eligibility, backups)));
      }
      case 'free': {
        const obstacle = await this.claim.take(entry);
        if (obstacle !== undefined) await this.skip(entry, obstacle);
      }
    }
  }

  /** An earlier run has restored the tenant. This adds what it lacks, and reports what remains. */
  private async review(entry: BackupEntry, previous: RestoreOrigin): Promise<void> {
    const { source } = this.restore;
    await this.claim.undo(entry);
    const backups = await TenantBackups.list(this.base.env, source, entry);
    if (this.restore.replaces && isWorthReplacing(entry, previous, backups))
      return this.beginReplacement(entry);
    const stale = staleNote(entry, previous, backups);
    const mayAdd = previous.lacksTokens && source.hasTokens;
    const tokens = mayAdd && (await addTokens(this.context, entry, previous, backups));
    const origin = mayAdd && !tokens ? { ...previous, lacksTokens: false } : previous;
    const note = joinNotes(stale ?? backups.noteFor(origin.backup), tokens);
    if (origin.lacksMembers) return this.progress.save(growing(entry, note, origin));
    // The operator may have resumed the tasks since.
    const checked = origin.holdsTasks ? await this.checkCalls(origin) : origin;
    await this.progress.save({ ...ended('restored', note), origin: checked });
  }

  private async beginReplacement(entry: BackupEntry): Promise<void> {
    await this.claim.undo(entry);
    await this.claim.registerSurvivor(entry, true);
    const successor = await chooseSuccessor(this.context, entry);
    const state = { step: 'loading', entry, successor } as const;
    await this.progress.save({ state, vacated: undefined });
  }

  private async replace(state: Replacing): Promise<void> {
    const ifEmpty = !this.restore.replaces;
    try {
      const note = joinNotes(this.progress.row.note, await takeOver(this.context, state, ifEmpty));
      await this.progress.save(growing(state.entry, note, state.loaded));
    } catch (error) {
      if (!(ifEmpty && error instanceof TenantError && error.problem === 'exists')) throw error;
      await discardSuccessor(this.context, state.successor.tenant.id);
      await this.progress.save(ended('skipped', occupiedNotes.written));
    }
  }

  /** Ends the replacement of a restored tenant if the better backups have all turned out to be corrupt. */
  private async keepsRestored(backups: TenantBackups): Promise<boolean> {
    const { entry, successor, rejected } = this.loading;
    const { origin } = this.progress.row;
    const wasRestored = origin && origin.deployment === this.restore.source.deployment;
    if (!wasRestored || successor?.replaces !== (origin.id ?? entry.id)) return false;
    if (isWorthReplacing(entry, origin, backups, rejected)) return false;
    await discardSuccessor(this.context, successor.tenant.id);
    const note =
      staleNote(entry, origin, backups, rejected) ?? backups.noteFor(origin.backup, rejected);
    await this.progress.save(ended('restored', note));
    return true;
  }

  private async load({ entry, successor }: Loading): Promise<'paused' | undefined> {
    const obstacle = successor ? undefined : await this.claim.findNewObstacle(entry);
    if (obstacle !== undefined) return this.skip(entry, obstacle).then(() => undefined);
    const backups = await TenantBackups.list(this.base.env, this.restore.source, entry);
    for (let restarts = 0; restarts < failuresMax;) {
      if (await this.keepsRestored(backups)) return undefined;
      const { transfer, rejected } = this.loading;
      const chosen = backups.named(transfer?.backup) ?? backups.newest(rejected);
      if (chosen === undefined)
        return this.fail(backups.noteForNone(rejected)).then(() => undefined);
      await this.seat.reserve(backups.bytesToLoad(chosen));
      const loaded = await this.send(chosen);
      switch (loaded.kind) {
        case 'done': {
          const { destination, backup, isLast } = chosen;
          const warning = !isLast && (await holdRestored(this.base.env, destination, backup));
          const note = joinNotes(
            backups.noteFor(backup.name, rejected),
            !!warning && infoNote(warning),
          );
          return this.finish(entry, backup, loaded, note).then(() => undefined);
        }
        case 'paused':
          await this.saveLoading({ transfer: loaded.progress }, { failures: undefined });
          return 'paused';
        case 'unavailable':
          await this.saveLoading({ transfer: loaded.progress });
          throw new Unfinished(loaded.detail);
        case 'corrupt':
          await this.abortTransfer();
          await this.saveLoading({
            transfer: undefined,
            rejected: { ...rejected, [chosen.backup.name]: loaded.detail },
          });
          break;
        case 'lost':
          restarts += 1;
          await this.saveLoading({ transfer: undefined });
          break;
        case 'occupied':
          restarts += 1;
          if (successor) throw new Unfinished(`${successor.tenant.id} already has a group`);
          if ((await this.claim.vacate()) === 'used')
            return this.skip(entry, occupiedNotes.written).then(() => undefined);
      }
      if (!hasTime(this.base)) return 'paused';
    }
    throw new Unfinished('its first member keeps refusing the backup');
  }

  private get loading(): Loading {
    return this.progress.row.state as Loading;
  }

  private saveLoading(change: Partial<Loading>, patch: Patch = {}): Promise<void> {
    return this.progress.save({ ...patch, state: { ...this.loading, ...change } });
  }

  private async send(chosen: UsableBackup): Promise<LoadResult> {
    const { name: backup } = chosen.backup;
    let { entry, successor, transfer } = this.loading;
    if (transfer?.backup !== backup) {
      transfer = { backup, group: randomId(), sent: 0, part: 0, before: 0 };
      await this.saveLoading({ transfer });
    }
    const { id, record } = entry;
    const env = envOfEntry(this.base.env, entry);
    const settings = record && settingsOf(this.context, restoredTenant(this.base.env, record));
    const fitsByDefault = !record && entry.fits === true;
    const load = {
      env,
      from: id,
      into: id,
      settings,
      fitsByDefault,
      runsTasks: this.restore.runsTasks === true,
      hasTime: () => hasTime(this.base),
    };
    if (successor === undefined) return loadBackup(load, chosen, transfer);
    // A successor gets its settings when it takes over.
    await reserve(this.context, successor);
    const { tenant } = successor;
    const target = { env: envFor(this.base.env, tenant), into: tenant.id, settings: undefined };
    return loadBackup({ ...load, ...target }, chosen, transfer);
  }

  private async abortTransfer(): Promise<void> {
    const { id, state } = this.progress.row;
    if (state.step === 'loading' && state.transfer)
      await abandonTransfer(this.base.env, state.successor?.tenant.id ?? id, state.transfer.group);
  }

  private async finish(
    entry: BackupEntry,
    backup: Backup,
    loaded: Done,
    fallback: RestoreNote | undefined,
  ) {
    const { name, id, record } = entry;
    const { env } = this.base;
    const { source } = this.restore;
    const lacksTokens = loaded.tokens === null;
    const { successor } = this.loading;
    const note = joinNotes(fallback, source.hasTokens && lacksTokens && noTokensNote());
    const { group = 'none', atMs } = backup;
    const origin: RestoreOrigin = {
      deployment: source.deployment,
      backup: backup.name,
      restoredMs: dateMs(),
      selector: { group, fromMs: backup.group ? 0 : atMs, untilMs: atMs },
      settingsRevision: settingsRevisionOf(entry),
      lacksTokens,
      ...(loaded.hasCalls && { holdsTasks: false }),
    };
    if (successor) {
      const { id: newId } = successor.tenant;
      const state = { step: 'replacing', entry, successor, tokens: loaded.tokens ?? 0 } as const;
      const pending = { ...origin, id: newId === id ? undefined : newId };
      return this.progress.save({
        state: { ...state, loaded: pending },
        note,
        failures: undefined,
      });
    }
    const { bytes = backup.bytes } = entry.usage ?? {};
    const { revision } = loaded;
    // A tenant that stays asleep sends no report, and the next recovery needs its place too.
    const first = entry.usage?.regions && (await memberStatus(env, id, 1, {}));
    const place = first &&
      isInitialized(first) &&
      first.hasRegions && { regions: { 1: first.region ?? null } };
    const usage: TenantUsage = {
      id,
      name,
      atMs: dateMs(),
      members: [1],
      bytes,
      revision,
      ...place,
    };
    // This report would hide the problems of scheduled calls, so `checkCalls` stores one for a tenant that has any.
    const reportAt = (key: string) =>
      loaded.hasCalls ? [] : [[key, JSON.stringify(usage)] as const];
    // The stored backup status describes an empty group that was backed up here.
    const drop = [backupStatusKey(name)];
    groupOf(id).isDeleted = isDeletedEntry(entry);
    if (record === undefined) {
      const isImplicit = id !== defaultTenant && !(await readRow(this.context, tenantKey(name)));
      const put = isImplicit ? reportAt(implicitKey(name)) : [];
      // A purge has retired the name of a tenant that is revived, which would hide it from lists and backups.
      if (isImplicit) drop.push(retiredKey(name));
      return this.progress.save(growing(entry, note, origin), { put, drop });
    }
    const restored = { ...ended('restored', note), origin };
    const after = restoredRecord(env, record);
    if (isDeletedEntry(entry)) {
      const tenant = await withCurrentSuccessor(this.context, after.tenant);
      const written = await this.progress.saveWithRecord(restored, null, {
        ...after,
        tenant,
        usage,
      });
      await tryStep(this.context, written, finishDeletion);
      return;
    }
    const holder = await readRecord(this.context, tenantKey(name));
    if (holder?.tenant.id !== id) return this.skip(entry, deletedNote);
    const put = reportAt(usageKey(name));
    // The group was created with its settings, so a single member usually needs no job.
    const due = after.isResizing || hasReadSettings(after.tenant) ? after.due : null;
    const more = { put, drop };
    const written = await this.progress.saveWithRecord(
      due === null && !loaded.hasCalls ? restored : growing(entry, note, origin),
      holder,
      { ...after, due },
      more,
    );
    const extraMs = env.routing.hasRegions(env) ? distantGrowthMs : 0;
    if (due !== null) await tryStep(withMoreTime(this.context, extraMs), written, finishChange);
  }

  private async addMembers(entry: BackupEntry): Promise<void> {
    const { name, note, origin } = this.progress.row;
    const { env } = this.base;
    const id = origin?.id ?? entry.id;
    const holder = await readRecord(this.context, tenantKey(name));
    if (holder?.tenant.id === id) {
      const { tenant } = holder;
      // The record is that of an empty tenant which was here before, so the new group lacks its settings.
      if (!entry.record && !origin?.id && (holder.due === null || tenant.default_history)) {
        // The new revision replaces any settings that the tenant's job has sent meanwhile.
        const changed = { ...tenant, ...historyOfEntry(entry), revision: tenant.revision + 1 };
        const saved = { ...holder, tenant: changed };
        const written = await writeRecord(this.context, holder, restoredRecord(env, saved));
        await tryStep(this.context, written, finishChange);
      }
      const wanted = placerOf(env).votersFor(env, id, tenant.size, { voters: [] });
      if (wanted > 1 && (await countVoters(env, id)) < wanted) throw new Unfinished(stillCopying);
      // A successor is closed until it has its settings. A larger group gets them before its members.
      if (wanted === 1 && tenant.replaced && holder.due !== null)
        await applySettings(this.context, tenant, holder.placement);
    } else if (!entry.record && !origin?.id && !holder && groupSize(env, id) > 1) {
      if (!(await moveGroup(this.context, id, { size: groupSize(env, id) })))
        throw new Unfinished(stillCopying);
    }
    const complete = origin && { ...(await this.checkCalls(origin)), lacksMembers: undefined };
    await this.progress.save({ ...ended('restored', note), origin: complete });
  }

  private async checkCalls(origin: RestoreOrigin): Promise<RestoreOrigin> {
    if (origin.holdsTasks === undefined) return origin;
    const { name, id } = this.progress.row;
    return { ...origin, holdsTasks: await reportCalls(this.context, name, origin.id ?? id) };
  }

  private async skip(entry: BackupEntry, note: RestoreNote): Promise<void> {
    await this.abortTransfer();
    if (this.restore.replaces && note !== deletedNote) return this.beginReplacement(entry);
    await this.claim.undo(entry);
    await this.claim.registerSurvivor(entry, false);
    const deleted = await readRecord(this.context, deletedKey(entry.id));
    const wasDeleted = note === deletedNote || deleted?.stateBefore === 'creating';
    const state = wasDeleted && ({ step: 'deleted', entry } as const);
    await this.progress.save({ ...ended('skipped', note), ...(state && { state }) });
  }

  private async fail(note: RestoreNote): Promise<void> {
    const { name, state, origin, note: before, vacated } = this.progress.row;
    if (note.isIncomplete) console.error(`the restore of ${name} failed: ${note.detail}`);
    if (!('entry' in state)) return this.progress.save(ended('failed', note));
    const { entry } = state;
    if (state.step === 'growing') {
      const members = lossNote(
        `it has its data, but still lacks members or does not accept requests yet (${note.detail}); run the restore again to complete it`,
      );
      return this.progress.save(ended('restored', joinNotes(before, members)));
    }
    if ('successor' in state && state.successor) {
      await discardSuccessor(this.context, state.successor.tenant.id);
      return this.progress.save(ended(note.isIncomplete ? 'failed' : 'skipped', note));
    }
    const wasRestored =
      origin !== undefined && origin.deployment === this.restore.source.deployment;
    const holder = await readRecord(this.context, tenantKey(name)).catch(ignoreInvalidRow);
    if (state.step === 'claiming' && wasRestored && !isPlaceholder(holder)) {
      const unchecked = `it was restored earlier, but could not be checked: ${note.detail}`;
      return this.progress.save(ended('restored', lossNote(unchecked)));
    }
    await this.abortTransfer();
    if (isDeletedEntry(entry)) {
      // An unreachable member must not keep the whole restore from ending.
      const tombstoneFailure = await this.claim.retireIfFirstId().then(
        () => undefined,
        (error) =>
          error instanceof RegistryError ? Promise.reject(error) : lossNote(reasonOf(error)),
      );
      const all = joinNotes(note, tombstoneFailure?.detail !== note.detail && tombstoneFailure);
      return this.progress.save(ended(all?.isIncomplete ? 'failed' : 'skipped', all));
    }
    const transfer = 'transfer' in state ? state.transfer : undefined;
    const held = { step: 'held', entry, transfer } as const;
    await this.progress.save({ ...ended('failed', note), state: held, vacated });
  }
}

/** Routers find `default` through its first group, whose successor may have been purged before the backup. */
async function withCurrentSuccessor(context: ControlContext, tenant: Tenant): Promise<Tenant> {
  if (tenant.id !== defaultTenant) return tenant;
  const holder = (await readRecord(context, tenantKey(defaultTenant)))?.tenant.id;
  if (holder === undefined || holder === tenant.id || holder === tenant.replaced_by) return tenant;
  return { ...tenant, revision: tenant.revision + 1, replaced_by: holder };
}
