/**
 * A snapshot is restored into a group that is reserved under a tenant ID (successor.ts). When the restore is
 * complete, this class assigns the tenant's name to that group.
 *
 * See src/control/tenants/README.md#terms for the terms holder, successor and retired.
 */

import { configOf } from '../../common/settings/config.ts';
import { Unfinished } from '../jobs/job.ts';
import { applySettings } from '../members/settings.ts';
import type { Outage } from '../node-control.ts';
import {
  type ControlContext,
  RegistryConflict,
  RegistryError,
  readRow,
  tenantKey,
} from '../registry.ts';
import { type Founders, retiredKey, type Tenant, type TenantRecord } from '../rows/record.ts';
import { firstDue } from '../rows/records.ts';
import { replaceableRecord } from './current.ts';
import { TenantError } from './errors.ts';
import type { Replaced } from './fence.ts';
import type { Founding } from './founders.ts';
import { firstIdOf, rememberId } from './names.ts';
import {
  checkAndRetireFirstId,
  concludeInOutage,
  prepareInOutage,
  retireGuessedId,
} from './outage.ts';
import { checkReplaced, replaceTenant } from './replace.ts';
import { finishChange, finishCreation, tryStep } from './steps.ts';
import { discardSuccessor, reservedMs, reserveSuccessor } from './successor.ts';
import { takeName } from './take-name.ts';

export class RestoredName {
  /** Returns a context with a new deadline, which passes before the tenant's job is due. */
  private readonly context: () => ControlContext;
  private readonly tenant: Tenant;
  /** The tenant that has the name, if any. */
  private readonly holder: TenantRecord | null;
  private readonly ifEmpty: boolean;
  /** Set if a node that slot 1 needs is down. The tenant's ID must then be new and random. */
  readonly outage: Outage | null;
  private founding: Founding | undefined;
  private reserved: TenantRecord | null = null;
  private wasRetired = true;
  /** The tenant that `afterBirth` has replaced. */
  replaced: Replaced | undefined;
  /** The group has the name, but may refuse requests until the tenant's job has opened it. */
  mayBeClosed = false;
  /** The registry has failed, but the group serves as an implicit tenant. */
  isImplicit = false;

  constructor(
    context: () => ControlContext,
    tenant: Tenant,
    holder: TenantRecord | null,
    { ifEmpty, outage }: { readonly ifEmpty: boolean; readonly outage: Outage | null },
  ) {
    this.context = context;
    this.tenant = tenant;
    this.holder = holder;
    this.ifEmpty = ifEmpty;
    this.outage = outage;
  }

  get founders(): Founders | undefined {
    return this.founding?.founders;
  }

  /** During an outage, appoints the slot that gets the snapshot. Throws TenantError. */
  async beforeUpload(): Promise<void> {
    const { tenant, outage } = this;
    // The name is left alone until the snapshot has proved to be complete.
    if (outage)
      this.founding = await prepareInOutage(this.context(), tenant, outage, true, 'snapshot');
  }

  async beforeBirth(): Promise<void> {
    const { tenant, holder, outage, founding } = this;
    const { name, id } = tenant;
    const context = this.context();
    // Clients find this group without the registry, so it is not reserved, which could get it wiped.
    if (configOf(context.env).openTenants && id === firstIdOf(name)) return;
    const changed = new TenantError('exists', `${name} was created or changed during the restore`);
    if (holder !== null) {
      // The holder must be unchanged, because the successor has its settings from before the upload.
      const current = (await replaceableRecord(context, name))?.tenant;
      // Adopting an implicit tenant changes neither its ID nor its revision.
      const fields = ['id', 'revision', 'created_at'] as const;
      if (fields.some((field) => current?.[field] !== holder.tenant[field])) throw changed;
      await reserveSuccessor(context, tenant, reservedMs, { founding });
      return;
    }
    const retired = await readRow(context, retiredKey(name));
    this.wasRetired = retired !== null;
    if (retired === null)
      await (outage
        ? checkAndRetireFirstId(context, name, outage)
        : retireGuessedId(context, tenant));
    this.reserved = await reserveSuccessor(context, tenant, reservedMs, {
      founding,
      unchanged: [
        [tenantKey(name), 0n],
        [retiredKey(name), retired?.modRevision ?? 0n],
      ],
      // Retiring the name gives its next tenant another ID.
      put: retired === null ? [[retiredKey(name), '']] : [],
    }).catch((error) => {
      throw error instanceof RegistryConflict ? changed : error;
    });
  }

  /**
   * Gives the restored group its name. If it cannot have the name, wipes it and throws TenantError. Also throws
   * RegistryError.
   */
  async afterBirth(): Promise<void> {
    const { holder, tenant, ifEmpty } = this;
    try {
      if (holder === null) return await this.takeFreeName();
      const ids = { replaces: holder.tenant.id, successor: tenant.id };
      const spec = { ...ids, ifEmpty, reason: 'restore' } as const;
      const progress = await replaceTenant(this.context(), tenant.name, spec);
      this.replaced = checkReplaced(progress, ids.replaces).tenant.replaced;
      // A larger group is opened before it gets its members, which the caller waits for.
      if (!progress.isFinished && tenant.size === 1) await this.open(progress.tenant);
    } catch (error) {
      this.isImplicit = error instanceof RegistryError && holder === null && this.reserved === null;
      if (this.isImplicit) return;
      if (error instanceof TenantError)
        await discardSuccessor(this.context(), tenant.id).catch(() => {});
      throw error;
    }
  }

  private async open(holder: Tenant): Promise<void> {
    await applySettings(this.context(), holder).catch((error) => {
      if (!(error instanceof Unfinished)) throw error;
      this.mayBeClosed = true;
    });
  }

  private async takeFreeName(): Promise<void> {
    const { reserved, outage, founding } = this;
    // A record with founders is written as active. In the state `creating`, the job of any version would start
    // those founders without the snapshot (founders.ts).
    const tenant: Tenant = founding ? { ...this.tenant, state: 'active' } : this.tenant;
    const { name, id, size } = tenant;
    const flags = { isResizing: size > 1, growsWithNodes: size === 1, stateBefore: null };
    const record = await takeName(
      this.context(),
      reserved,
      { tenant, due: firstDue(tenant), ...flags, ...founding },
      {
        unchanged: reserved ? [] : [[retiredKey(name), 0n]],
        audit: ['tenant-restore', name, { id }],
      },
    ).catch((error) => {
      if (!(error instanceof RegistryConflict)) throw error;
      throw new TenantError('exists', `${name} was created during the restore`);
    });
    if (outage) await concludeInOutage(this.context(), tenant, outage, this.wasRetired);
    const { isFinished } = await tryStep(
      this.context(),
      record,
      outage ? finishChange : finishCreation,
    );
    // This router caches the new ID, or it would send its next request to the name's purged group.
    if (isFinished) rememberId(tenant);
  }
}
