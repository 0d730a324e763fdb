/**
 * Gives a restored group its name. Until then the registry has the group as a deleted tenant, and wipes it
 * when its time is over. So nothing is left if the router ends before that.
 */
import { dateMs } from '../../api/clock.ts';
import { type ControlContext, dueKey, readRow, tenantKey } from '../../control/registry.ts';
import { firstIdOf } from '../../control/tenants/names.ts';
import {
  deletedKey,
  retiredKey,
  serializeRecord,
  type Tenant,
  type TenantRecord,
  usageKey,
} from '../../control/tenants/record.ts';
import { firstDue, writeRecord } from '../../control/tenants/records.ts';
import { applySettings } from '../../control/tenants/settings.ts';
import {
  beginPurge,
  finishChange,
  finishCreation,
  finishPurge,
  unlessCutOff,
} from '../../control/tenants/steps.ts';
import { groupOf } from '../../group/group.ts';
import { problem, Refusal } from '../rest/problems.ts';
import type { Naming } from '../rest/snapshot.ts';

/** Longer than the birth of a group and the steps after it take. */
const namelessMs = 10 * 60_000;
/** The empty tenant that had the name is closed, and has to be opened again if nothing comes of it. */
export const revisionsToReplace = 3;

export class RestoredName implements Naming {
  /** With a new deadline, which is over before the registry's members look at what this has begun. */
  private readonly context: () => ControlContext;
  private readonly tenant: Tenant;
  /** The empty tenant that has the name; null: nobody has it. */
  private readonly present: TenantRecord | null;
  private readonly isEmpty: (tenant: Tenant) => Promise<boolean>;
  private nameless: TenantRecord | null = null;

  constructor(
    context: () => ControlContext,
    tenant: Tenant,
    present: TenantRecord | null,
    isEmpty: (tenant: Tenant) => Promise<boolean>,
  ) {
    this.context = context;
    this.tenant = tenant;
    this.present = present;
    this.isEmpty = isEmpty;
  }

  async beforeBirth(): Promise<void> {
    const { tenant, present } = this;
    const { name, id } = tenant;
    const context = this.context();
    // Clients find this group without the registry, so it is never wiped.
    if (context.env.OPEN_TENANTS === 'true' && id === firstIdOf(name)) return;
    const retired = await readRow(context, retiredKey(name));
    const [now, purgeMs] = [dateMs(), dateMs() + namelessMs];
    const deleted: Tenant = {
      ...tenant,
      state: 'deleted',
      deleted_at: new Date(now).toISOString(),
      purge_at: new Date(purgeMs).toISOString(),
    };
    const none = { tenant: deleted, due: null, modRevision: 0n };
    const marks = { isResizing: false, growsWithNodes: false, stateBefore: 'active' } as const;
    const nameless = { tenant: deleted, due: dueKey(purgeMs, id), ...marks };
    this.nameless = await writeRecord(context, none, nameless, {
      unchanged: [
        [tenantKey(name), present?.modRevision ?? 0n],
        [retiredKey(name), retired?.modRevision ?? 0n],
      ],
      // The next tenant of the name gets another id.
      put: retired === null ? [[retiredKey(name), '']] : [],
    });
    if (this.nameless === null)
      throw new Refusal('tenant-exists', `${name} was created or changed meanwhile`);
  }

  async afterBirth(): Promise<Response | null> {
    const { present, nameless } = this;
    const { name } = this.tenant;
    const isNamed = await (present === null ? this.takeName(null) : this.replace(present));
    if (isNamed) return null;
    const purging = nameless && (await beginPurge(this.context(), nameless));
    if (purging) await unlessCutOff(finishPurge(this.context(), purging), false);
    return present === null
      ? problem('tenant-exists', `${name} was created meanwhile`)
      : problem('not-ready', `${name} was written to meanwhile, or does not answer`);
  }

  /** Once the empty tenant is closed, nobody can write to it after it was found empty. */
  private async replace(present: TenantRecord): Promise<boolean> {
    const context = this.context();
    const { tenant } = present;
    // If this goes no further, the registry's members apply the record, which opens the tenant again.
    const open = { ...tenant, revision: tenant.revision + 2 };
    const record = await writeRecord(context, present, {
      ...present,
      tenant: open,
      due: firstDue(open),
    });
    if (record === null) return false;
    const closed: Tenant = { ...tenant, revision: tenant.revision + 1, state: 'suspended' };
    const isFree =
      (await applySettings(context, closed)) && (await this.isEmpty(tenant).catch(() => false));
    if (isFree && (await this.takeName(record, context))) return true;
    await unlessCutOff(finishChange(this.context(), record), null);
    return false;
  }

  /** `former`: has the name and an unfinished step, and is wiped. False: the name was given away, or the former tenant changed. */
  private async takeName(former: TenantRecord | null, context = this.context()): Promise<boolean> {
    const { tenant, nameless } = this;
    const { name, id, size } = tenant;
    const growsWithNodes = (former?.growsWithNodes ?? true) && size === 1;
    const marks = { isResizing: size > 1, growsWithNodes, stateBefore: null };
    const purging = former && purgingOf(former);
    const record = await writeRecord(
      context,
      nameless ?? { tenant, due: null, modRevision: 0n },
      { tenant, due: firstDue(tenant), ...marks },
      {
        unchanged: nameless ? [[tenantKey(name), former?.modRevision ?? 0n]] : [],
        put: purging ? [[deletedKey(purging.tenant.id), serializeRecord(purging)]] : [],
        drop: purging ? [usageKey(name)] : [],
        audit: ['tenant-restore', name, { id }],
      },
    );
    if (record === null) return false;
    if (purging) {
      groupOf(purging.tenant.id).isDeleted = true;
      const { modRevision } = record;
      await unlessCutOff(finishPurge(this.context(), { ...purging, modRevision }), false);
    }
    await unlessCutOff(finishCreation(this.context(), record), null);
    return true;
  }
}

/** Its unfinished step becomes the purge. */
function purgingOf(record: TenantRecord): TenantRecord {
  const deleted_at = new Date(dateMs()).toISOString();
  const { tenant } = record;
  const gone: Tenant = { ...tenant, state: 'purging', updated_at: deleted_at, deleted_at };
  return { ...record, tenant: gone, isResizing: false, stateBefore: tenant.state };
}
