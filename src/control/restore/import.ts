/**
 * The first phase of a restore: copies the registry's backup into this registry. Secrets and usage take
 * effect at once. Each tenant gets a row in `restores/`, and a placeholder if its name has no record.
 * No tenant's group changes before the next phase (claim.ts).
 */

import { base64Decode } from '@bufbuild/protobuf/wire';
import { keysName } from '../../backup/keys.ts';
import { defaultTenant, systemTenant, type TenantId } from '../../common/protocol/member.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import { prepareTenantChange } from '../../group/prepare.ts';
import { type RegistryBatch, readHeader } from '../backups/registry-file.ts';
import { decodeTokens } from '../backups/tokens.ts';
import { withDeadlinePerCall, withOwnDeadline } from '../jobs/budget.ts';
import { dueKey, jobIds } from '../jobs/job.ts';
import { submit } from '../membership.ts';
import {
  type ControlContext,
  commit,
  type RegistryChange,
  readRow,
  retryOnConflict,
  signingKeyPrefix,
  tenantKey,
  withPrefetched,
} from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import { formerIdRows } from '../rows/former-id.ts';
import { deletedKey, purgedKey, retiredKey, serializeRecord } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import type { Restore } from '../rows/restore.ts';
import {
  isPlaceholderFor,
  parseOrFailed,
  type RestoreState,
  serializeTenantRestore,
  type TenantRestore,
  tenantRestoreKey,
} from '../rows/tenant-restore.ts';
import { parseUsageHistory, type UsageHistory, usedKey } from '../rows/used.ts';
import { firstIdOf } from '../tenants/names.ts';
import { openFile } from './batches.ts';
import { purgedUnrestoredNote } from './eligibility.ts';
import type { WasPurged } from './purges.ts';
import { isDeletedEntry, isExpired, placeholderOf } from './records.ts';
import { secretsIn } from './source.ts';

type Writes = Pick<RegistryChange, 'unchanged' | 'put'> & Partial<Pick<RegistryChange, 'drop'>>;

/** Each item takes up to four of the 128 operations that a transaction may have. */
const itemsPerCommit = 25;
const noWrites: Writes = { unchanged: [], put: [] };

/** Idempotent. */
export async function importSecrets(context: ControlContext, { source }: Restore): Promise<void> {
  const [file] = source.files;
  if (file === undefined || source.deployment === undefined) return;
  const header = await readHeader(openFile(context.env, file), file);
  const secrets = await secretsIn(context.env, source.deployment, header);
  if (secrets === null)
    throw new Error(
      `the secret of the backup's tokens is no longer set; set ${spelled('BACKUP_SECRET')} or ${keysName} again`,
    );
  for (const [key, text] of secrets.signingKeys) await addSigningKey(context, key, text);
  for (const value of decodeTokens(base64Decode(secrets.operatorTokens)))
    await submit(context, systemTenant, prepareTenantChange({ case: 'createToken', value }));
}

/**
 * This deployment may have signed tokens with a key of the same number. Both keys stay valid: the restored
 * one gets a leading zero (router/auth/token-keys.ts).
 */
function addSigningKey(context: ControlContext, key: string, text: string): Promise<void> {
  return retryOnConflict(async () => {
    for (let digits = String(Number(key.slice(signingKeyPrefix.length))); ; digits = `0${digits}`) {
      const free = signingKeyPrefix + digits;
      const row = await readRow(context, free);
      if (row === null)
        await commit(context, { unchanged: [[free, 0n]], put: [[free, text]], drop: [] });
      if (row === null || row.text === text) return;
    }
  });
}

/** Idempotent. */
export async function importBatch(
  base: ControlContext,
  restore: Restore,
  { entries = [], retired = [], used = [] }: RegistryBatch,
  wasPurged: WasPurged,
): Promise<void> {
  const importTenants = (tenants: readonly BackupEntry[]) =>
    commitEach(base, tenants, keysOfTenant, (context, entry) =>
      writesForTenant(context, restore, entry, wasPurged),
    );
  // Predecessors go first, because they give up the placeholders that the holders need.
  await importTenants(entries.filter((entry) => entry.isSuperseded));
  await importTenants(entries.filter((entry) => !entry.isSuperseded));
  // Routers send a name's requests to its first ID until a tombstone there redirects them.
  const withoutFirstId = entries.filter(
    (entry) => entry.name !== entry.id || isDeletedEntry(entry),
  );
  const namesToRetire = [...new Set([...withoutFirstId.map(({ name }) => name), ...retired])];
  await commitEach(base, namesToRetire, keysOfName, async (context, name) => {
    const { unchanged, put } = await writesForFirstId(context, restore.run, name);
    return { unchanged, put: [[retiredKey(name), ''], ...put] };
  });
  await commitEach(base, used, ([id]) => [usedKey(id)], writesForUsage);
}

/**
 * Schedules the retirement of names that only a purge marker or a later registry backup shows to have been used.
 * Their first IDs may have data in this deployment, so `retireId` decides (claim.ts). Idempotent.
 */
export function importPurgedNames(
  base: ControlContext,
  { run }: Restore,
  names: readonly string[],
) {
  const keysOf = (name: string) => [...keysOfName(name), retiredKey(name)];
  return commitEach(base, names, keysOf, async (context, name) =>
    (await readRow(context, retiredKey(name)))
      ? noWrites
      : writesForFirstId(context, run, name, { retiresName: true }),
  );
}

function keysOfTenant({ name, id }: BackupEntry): string[] {
  return [tenantRestoreKey(id), purgedKey(name, id), tenantKey(name), deletedKey(id)];
}

const keysOfName = (name: string) => [tenantRestoreKey(firstIdOf(name))];

/** Commits the items' writes in batches. `keysOf` lists the rows to prefetch for `writesOf`. */
async function commitEach<Item>(
  base: ControlContext,
  items: readonly Item[],
  keysOf: (item: Item) => string[],
  writesOf: (context: ControlContext, item: Item) => Promise<Writes>,
): Promise<void> {
  for (let at = 0; at < items.length; at += itemsPerCommit)
    await retryOnConflict(async () => {
      const some = items.slice(at, at + itemsPerCommit);
      const prefetched = await withPrefetched(withOwnDeadline(base), some.flatMap(keysOf));
      // A purge may have to be checked against another backup of the registry first.
      const context = withDeadlinePerCall(prefetched);
      const all = await Promise.all(some.map((item) => writesOf(context, item)));
      const put = all.flatMap((item) => item.put);
      const unchanged = all.flatMap((item) => item.unchanged);
      const drop = all.flatMap((item) => item.drop ?? []);
      if (put.length > 0) await commit(withOwnDeadline(base), { unchanged, put, drop });
    });
}

/** Reads `restores/{id}`. With `guard`, a commit fails if the row has changed since. */
async function readProgress(context: ControlContext, id: TenantId) {
  const key = tenantRestoreKey(id);
  const row = await readRow(context, key);
  const guard = [key, row?.modRevision ?? 0n] as const;
  return { key, row, guard, existing: row && parseOrFailed(row) };
}

async function writesForTenant(
  context: ControlContext,
  restore: Restore,
  entry: BackupEntry,
  wasPurged: WasPurged,
): Promise<Writes> {
  const { name, id, record } = entry;
  const { run, revives } = restore;
  const { key, row, guard, existing } = await readProgress(context, id);
  const isImported = existing?.run === run && existing.state.step !== 'retiring';
  // An imported tenant is imported again if it turns out to be a predecessor (unlisted.ts).
  if ((isImported && !entry.isSuperseded) || isExpired(entry)) return noWrites;
  const purgedNote = await purgedUnrestoredNote(context, restore, entry, row, wasPurged);
  // The new row keeps the progress of an earlier run.
  const { origin, vacated, state: before } = existing ?? {};
  const transfer = before && 'transfer' in before ? before.transfer : undefined;
  const state: RestoreState = purgedNote
    ? await stateOfPurged(context, entry, before)
    : { step: 'claiming', entry, transfer };
  const text = serializeTenantRestore({ run, name, id, origin, vacated, note: purgedNote, state });
  const drop = revives?.includes(name) ? [purgedKey(name, id)] : [];
  const writes: Writes = { unchanged: [guard], put: [[key, text]], drop };

  // A predecessor loses its placeholder.
  if (entry.isSuperseded) {
    const holder = await readRecord(context, tenantKey(name));
    if (!holder || !isPlaceholderFor(holder, id)) return writes;
    const unchanged = [guard, [tenantKey(name), holder.modRevision] as const];
    return { ...writes, unchanged, drop: [...drop, tenantKey(name)] };
  }

  // A registered holder gets a placeholder, unless its name or its ID has a record here.
  if (purgedNote || record === undefined || isDeletedEntry(entry)) return writes;
  const recordKeys = [tenantKey(name), deletedKey(id)];
  const records = await Promise.all(recordKeys.map((each) => readRow(context, each)));
  if (records.some((each) => each !== null)) return writes;
  const placeholder = serializeRecord(placeholderOf(context.env, record));
  return {
    unchanged: [guard, [tenantKey(name), 0n]],
    put: [...writes.put, [tenantKey(name), placeholder], ...formerIdRows(record.tenant)],
    drop,
  };
}

/** A purged first ID would pass to the name's next tenant, unless this deployment has already retired it. */
async function stateOfPurged(
  context: ControlContext,
  entry: BackupEntry,
  before: RestoreState | undefined,
): Promise<RestoreState> {
  const { name, id } = entry;
  const isReusable =
    id === firstIdOf(name) &&
    name !== defaultTenant &&
    (before?.step === 'retiring' || !(await readRow(context, retiredKey(name))));
  return isReusable
    ? { step: 'retiring', retiresName: true, deletedEntry: entry }
    : { step: 'deleted', entry };
}

/** Schedules the tombstones of the name's first ID. */
async function writesForFirstId(
  context: ControlContext,
  run: string,
  name: string,
  { retiresName = false } = {},
): Promise<Writes> {
  const id = firstIdOf(name);
  const { key, guard, existing } = await readProgress(context, id);
  // Keep a row of this run, and one that records a restored tenant or one that is still missing.
  if (existing?.run === run || existing?.origin || (existing && 'entry' in existing.state))
    return noWrites;
  const retiring: TenantRestore = { run, name, id, state: { step: 'retiring', retiresName } };
  return { unchanged: [guard], put: [[key, serializeTenantRestore(retiring)]] };
}

/** Each member instance counts under an id of its own, so the two deployments' figures add up. */
async function writesForUsage(
  context: ControlContext,
  [id, lost]: readonly [string, UsageHistory],
): Promise<Writes> {
  const key = usedKey(id);
  const row = await readRow(context, key);
  const existing = row && parseUsageHistory(row);
  const days = new Map(lost.days.map((usedDay) => [usedDay.day, usedDay]));
  for (const usedDay of existing?.days ?? [])
    days.set(usedDay.day, {
      ...usedDay,
      lives: { ...days.get(usedDay.day)?.lives, ...usedDay.lives },
    });
  const { wipedOn } = lost;
  const isWiped = wipedOn !== undefined && (existing === null || existing.wipedOn !== undefined);
  const merged: UsageHistory = {
    name: lost.name,
    deletedUntil: existing?.deletedUntil ?? lost.deletedUntil,
    days: [...days.values()].sort((a, b) => a.day - b.day),
    ...(isWiped && { wipedOn: existing?.wipedOn ?? wipedOn }),
  };
  const expiryMs = Math.max(
    dateMs(),
    ((wipedOn ?? 0) + configOf(context.env).keepUsageDays) * dayMs,
  );
  const expiry = isWiped && !existing ? [[dueKey(expiryMs, jobIds.expiry(key)), ''] as const] : [];
  return {
    unchanged: [[key, row?.modRevision ?? 0n]],
    put: [[key, JSON.stringify(merged)], ...expiry],
  };
}
