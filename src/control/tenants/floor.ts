/**
 * An emptied tenant continues above the revisions of its predecessor, so that old fences and conditions fail. Its
 * first revision is its floor. The state machine takes any revision above 1 for data, so the record has the floor, and a
 * tenant that is still there counts as empty.
 */
import {
  type MemberStatus,
  type TenantId,
  tenantPattern,
  withHistory,
  withMetrics,
} from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { startDeadline } from '../../group/deadline.ts';
import { currentMembers, groupStatus, newestOf } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { Unfinished } from '../jobs/job.ts';
import { type ControlContext, tenantKey } from '../registry.ts';
import type { Tenant, TenantRecord } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { notEmptyError } from './errors.ts';
import { fence, type Replaced } from './fence.ts';
import { unlessUnavailable } from './names.ts';
import { shareLookup } from './shared-lookup.ts';

const lookupMs = 2_000;

const statusOf = (env: ControlEnv, id: TenantId) =>
  groupStatus(env, id, { [withMetrics]: '1', [withHistory]: '1' });

const hasOnlyFloor = (member: MemberStatus | undefined, floor: number) =>
  member !== undefined && member.revision <= floor && member.metrics?.hasOtherData === false;

/** Whether the tenant was emptied, and has not been used since. Only a fence makes that certain. */
export async function isAtFloor({ env }: ControlContext, { id, replaced }: Tenant) {
  if (replaced?.floor === undefined) return false;
  return hasOnlyFloor(newestOf(await statusOf(env, id)), replaced.floor);
}

/**
 * Like `fence`, but a tenant at its floor counts as empty. Its group cannot check that, so it is closed first and checked
 * then. If it turns out to have data, the caller must cancel the replacement, which reopens it.
 */
export async function fenceAtFloor(
  context: ControlContext,
  record: TenantRecord,
  ifEmpty: boolean,
): Promise<Replaced> {
  const { tenant } = record;
  const floor = tenant.replaced?.floor;
  if (floor === undefined || !(await isAtFloor(context, tenant)))
    return fence(context, record, ifEmpty);
  const replaced = await fence(context, record, false);
  const fenced = currentMembers((await statusOf(context.env, tenant.id)).members).find(
    ({ isDeleted, settingsRevision }) => isDeleted && settingsRevision === tenant.revision + 1,
  );
  if (!fenced) throw new Unfinished(`no member of ${tenant.id} has reported its fence`);
  const was_empty = hasOnlyFloor(fenced, floor);
  if (ifEmpty && !was_empty) throw notEmptyError(tenant);
  return { ...replaced, was_empty };
}

/** Whether the group's history begins at `revision` because its tenant was emptied. False if that is unknown. */
export async function wasEmptiedAt(env: ControlEnv, id: TenantId, revision: number) {
  // A successor has a generated ID.
  if (tenantPattern.test(id)) return false;
  const record = await shareLookup(env, `floor ${id}`, async () => {
    const name = newestOf(await statusOf(env, id))?.metrics?.name;
    const context = { env, deadline: startDeadline(lookupMs, steadyMs()) };
    return name ? readRecord(context, tenantKey(name)) : null;
  }).catch(unlessUnavailable);
  return record?.tenant.id === id && record.tenant.replaced?.floor === revision;
}
