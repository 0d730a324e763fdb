/**
 * Brings the stored usage of all tenants up to date, for an export that must be complete. It goes through the tenants'
 * records, because a tenant has no row of usage before its first report of counters.
 */

import { defaultTenant, type TenantId } from '../../common/protocol/member.ts';
import { inParallel } from '../../common/util/in-parallel.ts';
import { remainingMs } from '../../group/deadline.ts';
import type { ControlEnv } from '../env.ts';
import {
  type ControlContext,
  implicitKey,
  keyAfter,
  prefixEnd,
  type Row,
  readRows,
  tenantKey,
} from '../registry.ts';
import { deletedKey, parseRecord } from '../rows/record.ts';
import { currentUseOf } from './collect.ts';
import { reportUsage } from './reports.ts';

export interface Refreshed {
  /** The position from which to continue, or null after the last tenant. */
  readonly next: string | null;
  /** The IDs of the tenants that have a member whose usage is unknown. */
  readonly missed: readonly string[];
}

/** A tenant moves through these in this order, so one that moves meanwhile is not skipped. */
const prefixes = [implicitKey(''), tenantKey(''), deletedKey('')];
/** A tenant takes about ten of the 1,000 calls that a request may make on Cloudflare's free plan. */
const tenantsMax = 48;
/** Each tenant's members are queried at once, and a Worker has six connections. */
const concurrency = 2;
const tenantsPerRead = 8;

/** A position is the number of a prefix and the last name under it. No tenant's ID has a dot. */
export const isRefreshPosition = (text: string) => /^[0-2]\.[a-z0-9_-]{0,63}$/.test(text);

/** Returns whether all members have responded. Throws RegistryError. */
export async function refreshTenant(env: ControlEnv, id: TenantId): Promise<boolean> {
  const { members, isComplete } = await currentUseOf(env, id);
  // The last report sets the day's size.
  for (const { revision: _, ...use } of members.toReversed())
    if (use.days.length > 0) await reportUsage(env, use);
  return isComplete;
}

/** Refreshes some tenants after the position, or from the start. It leaves half of the time to the caller. */
export async function refreshTenants(
  context: ControlContext,
  position: string | null,
): Promise<Refreshed> {
  const missed: string[] = [];
  const refresh = async (id: TenantId) => {
    if (!(await refreshTenant(context.env, id))) missed.push(id);
  };
  const reservedMs = remainingMs(context.deadline) / 2;
  // It may have no record.
  if (position === null) await refresh(defaultTenant);
  let [part, after] = [Number(position?.[0] ?? 0), position?.slice(2) ?? ''];
  for (let count = 0; part < prefixes.length;) {
    if (count >= tenantsMax || (count > 0 && remainingMs(context.deadline) < reservedMs))
      return { next: `${part}.${after}`, missed };
    const prefix = prefixes[part] as string;
    const rows = await readRows(
      context,
      keyAfter(prefix + after),
      prefixEnd(prefix),
      tenantsPerRead,
    );
    const nameIn = ({ key }: Row) => key.slice(prefix.length);
    const ids = rows.map((row) =>
      prefix === tenantKey('') ? parseRecord(row).tenant.id : (nameIn(row) as TenantId),
    );
    await inParallel(ids, concurrency, refresh);
    count += rows.length;
    const last = rows[tenantsPerRead - 1];
    [part, after] = last ? [part, nameIn(last)] : [part + 1, ''];
  }
  return { next: null, missed };
}
