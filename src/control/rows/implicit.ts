/**
 * The records of the tenants that nobody has registered: implicit tenants, and `default` until a setting changes.
 *
 * Such a record follows from the tenant's last report, is marked `implicit`, and has a `modRevision` of 0, like any
 * record that is not in `tenants/`. The report of `default` is in `usage/`, and those of the others are in `implicit/`.
 */

import { isScratchName } from '../../common/protocol/drill.ts';
import { defaultTenant, type TenantId, tenantPattern } from '../../common/protocol/member.ts';
import { type TenantUsage, votersOf } from '../../common/reports/usage.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { settingsFrom } from '../../common/settings/tenant-settings.ts';
import { groupStatus, newestOf } from '../../group/status.ts';
import {
  type ControlContext,
  implicitKey,
  keyAfter,
  prefixEnd,
  type Row,
  readPage,
  readRow,
  tenantKey,
} from '../registry.ts';
import { parseRecord, retiredKey, type Tenant, type TenantRecord, usageKey } from './record.ts';
import { readRecord } from './records.ts';
import { lastReport, usageOf } from './reports.ts';

export const implicitReportKey = (name: string) =>
  name === defaultTenant ? usageKey(name) : implicitKey(name);

/** Only the first tenant of a name can lack a registration, and its ID is that name. */
export const mayBeImplicit = ({ id, name }: Pick<TenantUsage, 'id' | 'name'>) =>
  id === name && tenantPattern.test(id) && !isScratchName(id);

/** Whether routers may take the name for an ID. An implicit tenant stays reachable when OPEN_TENANTS is turned off. */
export async function isReachedByName(context: ControlContext, name: string): Promise<boolean> {
  if (name === defaultTenant || configOf(context.env).openTenants) return true;
  return (await readRow(context, implicitKey(name))) !== null;
}

export function unwrittenRecord(name: string, size: number, known: Partial<Tenant>): TenantRecord {
  const tenant: Tenant = {
    name,
    id: name as TenantId,
    revision: 1,
    state: 'active',
    ...settingsFrom({ size }),
    // Its creation time was never recorded.
    created_at: new Date(0).toISOString(),
    ...known,
  };
  const flags = { isResizing: false, growsWithNodes: size === 1, stateBefore: null };
  return { tenant, due: null, ...flags, modRevision: 0n };
}

/** Returns null if the group is empty or deleted. A deleted tenant has no record if the registry was lost. */
export async function reportOfImplicit(env: ControlContext['env'], id: TenantId) {
  const atMs = dateMs();
  const member = newestOf(await groupStatus(env, id));
  if (!member || member.isDeleted || (member.revision <= 1 && !member.authEnabled)) return null;
  const { voters: members, databaseBytes: bytes, revision } = member;
  return { id, name: id, atMs, members, bytes, revision };
}

export function implicitRecordOf(usage: TenantUsage): TenantRecord {
  return { ...unwrittenRecord(usage.name, votersOf(usage).length, { implicit: true }), usage };
}

/** Throws InvalidRow. */
export const parseAnyRecord = (row: Row) =>
  row.key.startsWith(implicitKey('')) ? implicitRecordOf(usageOf(row)) : parseRecord(row);

/** The rows of the registered and the implicit tenants after a name, by name. Only the last page is short. */
export async function* scanAllRecords(
  context: ControlContext,
  afterName: string | null,
  pageSize: number,
): AsyncGenerator<Row[]> {
  const nameOf = ({ key }: Row) => key.slice(key.indexOf('/') + 1);
  for (let after = afterName ?? ''; ;) {
    const read = (keyOf: typeof tenantKey, revision = 0) =>
      readPage(context, keyAfter(keyOf(after)), prefixEnd(keyOf('')), pageSize, { revision });
    const registered = await read(tenantKey);
    // At the same revision, so that a tenant that is adopted meanwhile appears once.
    const implicit = await read(implicitKey, registered.revision);
    const byName = new Map([...implicit.rows, ...registered.rows].map((row) => [nameOf(row), row]));
    const rows = [...byName.values()]
      .sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1))
      .slice(0, pageSize);
    yield rows;
    const last = rows[pageSize - 1];
    if (last === undefined) return;
    after = nameOf(last);
  }
}

/** The record of the tenant that has the name, whether or not it is registered. It wakes no tenant. */
export async function readAnyRecord(context: ControlContext, name: string) {
  const registered = await readRecord(context, tenantKey(name));
  if (registered !== null) return registered;
  const usage = lastReport(await readRow(context, implicitReportKey(name)));
  if (usage === null || !mayBeImplicit(usage)) return null;
  return (await readRow(context, retiredKey(name))) === null ? implicitRecordOf(usage) : null;
}
