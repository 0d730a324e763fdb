/**
 * Reads from the registry whether an ID still belongs to a tenant (consensus-rules.md 22). Routers cache IDs forever,
 * and with OPEN_TENANTS they take any name for one. Tombstones cannot stop them: a name in a jurisdiction has none,
 * and a node that leaves the cluster takes its tombstones with it.
 */

import {
  defaultTenant,
  type FoundingVerdict,
  isDefaultId,
  type TenantId,
  tenantPattern,
} from '../../common/protocol/member.ts';
import { haveNodesChanged } from '../../group/env.ts';
import { duePrefix, Unfinished } from '../jobs/job.ts';
import { wipeSlots } from '../members/slots.ts';
import {
  type ControlContext,
  prefixEnd,
  type Row,
  readPage,
  scanRows,
  tenantKey,
} from '../registry.ts';
import { deletedKey, parseRecord, retiredKey, type TenantRecord } from '../rows/record.ts';
import { isClosed } from '../rows/records.ts';
import { isRunning, readRestore } from '../rows/restore.ts';
import { readTenantRestore } from '../rows/tenant-restore.ts';

/** `forgotten` is like `gone`, but the ID can never return, so its slots should have tombstones. */
type Standing = FoundingVerdict | 'forgotten';

export async function writeTombstones(
  context: ControlContext,
  id: TenantId,
  further?: readonly number[],
): Promise<void> {
  // A restore may be about to bring the tenant back.
  if (!isRunning(await readRestore(context))) await wipeSlots(context, id, further);
}

/** Throws Unfinished and RegistryError. */
export async function standingOf(context: ControlContext, id: TenantId): Promise<Standing> {
  const { env } = context;
  // Only a replacement takes this name, and it leaves a member or a tombstone in the slots (rule 16).
  if (id === defaultTenant && !haveNodesChanged(env)) return 'allowed';
  const isName = tenantPattern.test(id);
  const { rows, revision } = await readPage(
    context,
    isName ? tenantKey(id) : deletedKey(id),
    '',
    1,
  );
  // The list of nodes is in the registry, so it exists. Its own founding slots may have moved too.
  if (revision === 0 && haveNodesChanged(env)) throw new Unfinished('the registry was not found');
  if (revision === 0) return isName ? 'allowed' : 'gone';
  // All reads use one revision, because a record may move between the keys.
  const read = async (key: string) => (await readPage(context, key, '', 1, { revision })).rows[0];
  const [row] = rows;
  if (!isName) {
    if (row) return standingOfDeleted(parseRecord(row));
    const hasName = isDefaultId(id)
      ? isRecordOf(id, await read(tenantKey(defaultTenant)))
      : await holdsAnyName(context, id, revision);
    return hasName ? 'allowed' : 'forgotten';
  }
  if (isRecordOf(id, row)) return 'allowed';
  // A creation in a jurisdiction does not retire the name, which is free again if the creation fails.
  if (!(await read(retiredKey(id)))) return row ? 'gone' : 'allowed';
  if (!row && id === defaultTenant) return 'allowed';
  const deleted = await read(deletedKey(id));
  if (!deleted) return 'forgotten';
  return row ? 'gone' : standingOfDeleted(parseRecord(deleted));
}

function standingOfDeleted(record: TenantRecord): Standing {
  const { id, name, state, updated_at, replaced_by } = record.tenant;
  if (state === 'purging' || replaced_by !== undefined) return 'gone';
  // The ID is reserved for a successor (successor.ts). Routers can guess it only if it is the name.
  if (updated_at === undefined) return id === name ? 'held' : 'allowed';
  // The deletion has yet to close a group, and would close a new one too.
  return isClosed(record) ? 'gone' : 'allowed';
}

/** Records are stored by name. A tenant that is being created has a job, whose value is the name. */
async function holdsAnyName(context: ControlContext, id: TenantId, revision: number) {
  const find = async (prefix: string, matches: (row: Row) => boolean) => {
    for await (const rows of scanRows(context, prefix, prefixEnd(prefix), 1_000, { revision })) {
      const found = rows.find(matches);
      if (found) return found;
    }
    return undefined;
  };
  // A disaster recovery must not scan all records for each of its tenants.
  const [job, restored] = await Promise.all([
    find(duePrefix, ({ key }) => key.endsWith(`/${id}`)),
    readTenantRestore(context, id),
  ]);
  const name = job?.text ?? restored?.name;
  const named = name && (await readPage(context, tenantKey(name), '', 1, { revision })).rows[0];
  if (named && isRecordOf(id, named)) return true;
  const isMatch = (row: Row) => row.text.includes(id) && isRecordOf(id, row);
  return (await find(tenantKey(''), isMatch)) !== undefined;
}

function isRecordOf(id: TenantId, row: Row | undefined): boolean {
  return row !== undefined && parseRecord(row).tenant.id === id;
}
