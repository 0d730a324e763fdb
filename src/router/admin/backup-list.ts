/** GET /admin/backups: the newest backup of each tenant, or all backups of one. It wakes no tenant. */

import { framesOfChain } from '../../backup/chain.ts';
import type { EncryptedFiles } from '../../backup/encryption.ts';
import { type File, type Files, reasonOf, StorageError } from '../../backup/files.ts';
import { framesOf } from '../../backup/format.ts';
import { KeyError, noKey } from '../../backup/keys.ts';
import { contentOf } from '../../backup/parts.ts';
import {
  type Backup,
  backupsIn,
  brokenChain,
  chainOf,
  folderOf,
  listForName,
  ownerOf,
} from '../../backup/saved.ts';
import {
  type Jurisdiction,
  jurisdictionNames,
  jurisdictionOf,
} from '../../common/placement/jurisdiction.ts';
import { defaultTenant, type TenantId, tenantPattern } from '../../common/protocol/member.ts';
import type { Admin } from '../../common/protocol/responses/admin.ts';
import { configOf } from '../../common/settings/config.ts';
import { readDeployment, startOf } from '../../control/backups/deployment.ts';
import { holdRestored } from '../../control/backups/retention.ts';
import type { TenantRef } from '../../control/backups/save.ts';
import {
  type BackupStatus,
  backupStatusKey,
  nameOfLast,
  parseBackupStatuses,
  recordDamage,
} from '../../control/backups/status.ts';
import {
  allDestinations,
  type Destination,
  destinationsToRead,
  listWithin,
  noDestination,
} from '../../control/backups/storage.ts';
import { parseEach } from '../../control/parse-row.ts';
import { implicitKey, prefixEnd, readKeys, scanRows, tenantKey } from '../../control/registry.ts';
import { deletedKey, originOf, parseRecord } from '../../control/rows/record.ts';
import { readRecord, relatedRows } from '../../control/rows/records.ts';
import { remainingMs, TimeIsUp, withTimeout } from '../../group/deadline.ts';
import type { RouterEnv } from '../env.ts';
import { type Call, json } from '../routing/call.ts';
import { flag, integer, param, type QueryOf, timeout } from '../routing/params.ts';
import { Refusal } from '../routing/problems.ts';

const pageDefault = 100;
const pageMax = 1_000;
/** A page ends early after this many files, because a bucket returns only 1,000 at a time. */
const filesMax = 10_000;
/** The last second before the deadline is reserved for sending the response. */
const reserveMs = 1_000;
const restoreListMs = 30_000;

const tenantName = (expected: string) =>
  param({ type: 'string' }, (text) => (tenantPattern.test(text) ? text : null), expected);

export const backupsQuery = {
  tenant: tenantName('the name of a tenant'),
  check: flag,
  limit: integer(1, pageMax),
  cursor: tenantName('the next_cursor of the previous page'),
  timeout,
};

type Item = Admin['backups']['items'][number];

export async function listBackups(
  call: Call,
  query: QueryOf<typeof backupsQuery>,
): Promise<Response> {
  const { tenant, check } = query;
  if (check && tenant === null)
    throw new Refusal('bad-request', 'check requires the tenant parameter');
  const page =
    tenant === null ? await listNewest(call, query) : await listForTenant(call, tenant, check);
  return json(page);
}

/**
 * The newest backup of each tenant, and of each former owner of its name. They come from the destinations,
 * because after a data loss the registry knows of none. The registry adds the failures.
 */
async function listNewest(call: Call, { limit, cursor }: QueryOf<typeof backupsQuery>) {
  const pageSize = limit ?? pageDefault;
  const statuses = await readStatusesAfter(call, cursor);
  const pages = await Promise.all(
    allDestinations(call.env).map((entry) =>
      listDestinationPage(call, entry, cursor, pageSize).catch(
        // If a destination fails, the operator still needs to see the known backups and the
        // failure.
        (error) =>
          error instanceof StorageError && statuses.size > 0
            ? ('failed' as const)
            : Promise.reject(error),
      ),
    ),
  );
  const listed = pages.filter((page) => page !== 'failed');
  const isComplete = listed.length === pages.length;
  const found = Map.groupBy(
    listed.flatMap((page) => page.backups),
    (entry) => ownerOf(entry.name)?.name ?? '',
  );
  const ends = listed.flatMap((page) => page.end ?? []);
  const all = [...new Set([...found.keys(), ...statuses.keys()])].sort(byFolder);
  const names = all
    .filter((name) => ends.every((end) => byFolder(name, end) <= 0))
    .slice(0, pageSize);
  const listedBackups = names.flatMap((name) => found.get(name) ?? []);
  const owners = await readOwners(call, names, listedBackups);
  const items = names.flatMap((tenant) => {
    const status = statuses.get(tenant);
    const backups = found.get(tenant) ?? [];
    const last = status?.last && {
      ...status.last,
      name: nameOfLast({ name: tenant, id: status.id }, status.last),
    };
    // A newer backup may have replaced the last one since the status was read.
    const isMissing =
      last &&
      isComplete &&
      !owners.isFormer(last) &&
      !backups.some(({ atMs }) => atMs > last.atMs - 1_000);
    const fault =
      status?.fault?.detail ??
      (isMissing &&
        `${last.name} was saved, but is missing from the destination; if that is a directory, all nodes must share it`);
    const described = [...backups, ...(last && !isComplete ? [last] : [])]
      .sort((a, b) => b.atMs - a.atMs)
      .map((entry) => itemOf(entry, owners));
    const newestPerOwner = [
      ...Map.groupBy(described, ({ owner, id }) => `${owner} ${id}`).values(),
    ].map(([entry]) => entry as Item);
    const [current = fault && { tenant }] = newestPerOwner.filter(
      ({ owner }) => owner === 'current',
    );
    const former = newestPerOwner.filter(({ owner }) => owner === 'former');
    return [...(current ? [{ ...current, ...(fault && { fault }) }] : []), ...former];
  });
  const isLast = ends.length === 0 && names.length === all.length;
  return { items, next_cursor: isLast ? null : (names.at(-1) ?? null) };
}

/** The order of a destination's listing, in which `a-b/` comes before `a/`. */
const byFolder = (a: string, b: string) => (a === b ? 0 : `${a}/` < `${b}/` ? -1 : 1);

async function readStatusesAfter(
  call: Call,
  cursor: string | null,
): Promise<Map<string, BackupStatus>> {
  const statuses = new Map<string, BackupStatus>();
  // A name that is a prefix of the cursor may come after it in the order of folders.
  const from = backupStatusKey(cursor?.split('-')[0] ?? '');
  for await (const rows of scanRows(call, from, prefixEnd(backupStatusKey(''))))
    for (const row of rows) {
      const name = row.key.slice(backupStatusKey('').length);
      if (tenantPattern.test(name) && (cursor === null || byFolder(name, cursor) > 0))
        for (const status of parseBackupStatuses([row], call.env)) statuses.set(name, status);
    }
  return statuses;
}

/**
 * Lists one page of a destination. If more tenants follow, `end` is the last tenant whose backups
 * were listed completely.
 */
async function listDestinationPage(
  call: Call,
  destination: Destination,
  cursor: string | null,
  pageSize: number,
) {
  const after = cursor === null ? '' : `${cursor}/~`;
  const backupFiles = (files: readonly File[]) =>
    files.filter(({ name }) => name > after && ownerOf(name));
  const namesIn = (files: readonly File[]) =>
    new Set(backupFiles(files).map(({ name }) => ownerOf(name)?.name ?? ''));
  const isEnough = (files: readonly File[]) =>
    namesIn(files).size > (files.length < filesMax ? pageSize : 1);
  const ms = Math.max(reserveMs, remainingMs(call.deadline) / 2);
  const files = await listWithin(ms, () => destination.open().list('', '', { after, isEnough }));
  const end = isEnough(files) ? [...namesIn(files)].sort(byFolder).at(-2) : undefined;
  return { backups: backupsIn(backupFiles(files)), end };
}

type BackupSummary = Omit<Backup, 'parts' | 'since'>;

interface Owners {
  /** A former owner of a name has a different ID, or the same ID in a deployment that was lost. */
  isFormer(backup: BackupSummary): boolean;
  /** Whether the backup is known to be of the name's current owner, before that got a new ID. */
  hasSameOrigin(backup: BackupSummary): boolean;
}

async function readOwners(
  call: Call,
  names: readonly string[],
  backups: readonly BackupSummary[],
): Promise<Owners> {
  const sorted = names.toSorted().map((name) => ({ tenant: { name } }));
  const { valid: records, invalid } = parseEach(
    await relatedRows(call, tenantKey, sorted),
    parseRecord,
  );
  const owners = new Map(records.map(({ tenant }) => [tenant.name, tenant]));
  const implicit = new Set((await relatedRows(call, implicitKey, sorted)).map(({ key }) => key));
  const deployment = await readDeployment(call);
  const startedMs = deployment ? startOf(deployment.id) : Number.POSITIVE_INFINITY;
  const formerIds = backups.flatMap(({ name: file }) => {
    const { name = '', id = '' } = ownerOf(file) ?? {};
    const owner = owners.get(name);
    return owner && ![owner.id, originOf(owner).id].includes(id as TenantId) ? [id] : [];
  });
  const deletedRows = await readKeys(call, [...new Set(formerIds)].map(deletedKey));
  const origins = new Map<string, string>(
    parseEach(deletedRows, parseRecord).valid.map(({ tenant }) => [tenant.id, originOf(tenant).id]),
  );
  const hasSameOrigin = ({ name: file, atMs }: BackupSummary) => {
    const { name = '', id = '' } = ownerOf(file) ?? {};
    const owner = owners.get(name);
    if (!owner || owner.id === id || (origins.get(id) ?? id) !== originOf(owner).id) return false;
    // In a deployment that was lost, another customer may have had the same ID.
    const createdMs = Date.parse(owner.created_at);
    return atMs >= startedMs || (createdMs > 0 && atMs >= createdMs - 999);
  };
  const isFormer = ({ name: file, atMs }: BackupSummary) => {
    const { name = '', id } = ownerOf(file) ?? {};
    if (invalid.some(({ key }) => key === tenantKey(name))) return false;
    const owner = owners.get(name);
    // Backup names have a resolution of one second. A tenant may have been backed up here before it
    // was adopted.
    const createdMs = owner ? Date.parse(owner.created_at) : 0;
    if (owner && (owner.id !== id || createdMs > 0))
      return owner.id !== id || atMs < Math.min(startedMs, createdMs - 999);
    const exists =
      owner !== undefined ||
      id === defaultTenant ||
      (id === name && implicit.has(implicitKey(name)));
    return !exists || (typeof deployment?.foundMs === 'number' && atMs < startedMs);
  };
  return { isFormer, hasSameOrigin };
}

function itemOf(backup: BackupSummary, owners: Owners): Item {
  const { name: tenant = '', id = '' } = ownerOf(backup.name) ?? {};
  return {
    tenant,
    id,
    owner: owners.isFormer(backup) ? 'former' : 'current',
    ...(owners.hasSameOrigin(backup) && { same_origin: true }),
    ...backupFields(backup),
  };
}

const backupFields = ({ name, atMs, group, revision, bytes }: BackupSummary) => ({
  backup: name,
  taken_at: new Date(atMs - (atMs % 1_000)).toISOString(),
  revision,
  bytes,
  ...(group && { group }),
});

/**
 * The current tenant's backups, then those of earlier tenants with its name, each newest first. The
 * folders come from the destinations, because after a data loss the registry no longer knows their ids.
 */
async function listForTenant(call: Call, tenant: string, isChecked: boolean) {
  const current = (await readRecord(call, tenantKey(tenant)))?.tenant;
  const possible = current ? [current.jurisdiction] : jurisdictionNames;
  const destinations = destinationsToRead(call.env, possible);
  if (destinations.length === 0) throw new Refusal('bad-request', noDestination());
  const leftMs = () => remainingMs(call.deadline) - reserveMs;
  const checksums: Checksums = new Map();
  const found = await Promise.all(
    destinations.map((entry) => listFolders(entry.open(), tenant, Math.max(reserveMs, leftMs()))),
  );
  const isCurrent = ({ folder }: Listing) => Number(folder === (current && folderOf(current)));
  const newestMs = ({ all }: Listing) => all[0]?.atMs ?? 0;
  const listings = found
    .flat()
    .sort((a, b) => isCurrent(b) - isCurrent(a) || newestMs(b) - newestMs(a));
  const owners = await readOwners(
    call,
    [tenant],
    listings.flatMap(({ all }) => all),
  );
  const items = new Map<string, Item>();
  const hasKeys = configOf(call.env).backupKeys !== '';
  // The older backups of a large tenant cannot be verified in time, but their keys matter most.
  const keysMs = hasKeys ? leftMs() / 4 : 0;
  for (const { files, all } of listings)
    for (const backup of all.filter(({ name }) => !items.has(name))) {
      const chain = chainOf(all, backup);
      let check = chain === 'broken' ? brokenChain : undefined;
      if (chain !== 'broken' && isChecked && leftMs() > keysMs)
        check = await checkChain(files, chain, checksums, leftMs() - keysMs).catch((error) =>
          reportFailedCheck(call, current, backup, error),
        );
      const readKeyId = () => files.keyIdIn(backup.parts[0] as string);
      const needsKeyId =
        isChecked && (hasKeys || (chain !== 'broken' && check !== 'ok')) && leftMs() > 0;
      const keyId = needsKeyId && (await withTimeout(leftMs(), readKeyId).catch(() => undefined));
      items.set(backup.name, {
        ...itemOf(backup, owners),
        ...(check && { check }),
        ...(keyId && (hasKeys || keyId !== noKey) && { key_id: keyId }),
      });
    }
  return { items: [...items.values()], next_cursor: null };
}

interface Listing {
  readonly files: EncryptedFiles;
  readonly folder: string;
  readonly all: readonly Backup[];
}

/** The backups of each tenant that has or had this name. */
async function listFolders(files: EncryptedFiles, name: string, ms: number): Promise<Listing[]> {
  const backups = backupsIn(await listWithin(ms, () => listForName(files, name)));
  const folders = Map.groupBy(backups, (backup) => backup.name.split('/')[0] as string);
  return [...folders].map(([folder, all]) => ({ files, folder, all }));
}

/** The checksums of the backups that have been read, by name. */
type Checksums = Map<string, Uint8Array>;

/** Returns `ok`, or undefined on a timeout. Throws the problem that it finds. */
async function checkChain(
  files: Files,
  chain: readonly Backup[],
  checksums: Checksums,
  ms: number,
): Promise<string | undefined> {
  let hasTimedOut = false;
  const readAll = async () => {
    let before: Uint8Array | undefined;
    for (const backup of chain) {
      const frames = framesOf(contentOf(files, backup), before);
      before = checksums.get(backup.name);
      while (before === undefined && !hasTimedOut) {
        const { done, value } = await frames.next();
        if (done) before = value;
      }
      if (before !== undefined) checksums.set(backup.name, before);
    }
    return 'ok';
  };
  try {
    return await withTimeout(ms, readAll);
  } catch (error) {
    hasTimedOut = true;
    if (error instanceof TimeIsUp) return undefined;
    throw error;
  }
}

/** Returns the reason. A backup that was read, and is damaged, must not keep counting as the tenant's. */
async function reportFailedCheck(
  call: Call,
  tenant: TenantRef | undefined,
  { name }: Backup,
  error: unknown,
): Promise<string> {
  const reason = reasonOf(error);
  if (tenant && !(error instanceof StorageError))
    await recordDamage(call, { name: tenant.name, id: tenant.id }, name, reason);
  return reason;
}

/** The folder of a tenant with a jurisdiction ends with its id, which names the jurisdiction. */
const jurisdictionOfFolder = (folder: string) =>
  jurisdictionOf((folder.split('.')[1] ?? '') as TenantId);

interface StoredBackup {
  readonly frames: AsyncIterable<Uint8Array>;
  /** The jurisdiction of the tenant that was saved. */
  readonly jurisdiction: Jurisdiction | null;
  /** Exempts the backup from retention for a week. Returns a warning if that fails. */
  hold(): Promise<string | undefined>;
}

async function* framesOrRefusal(files: Files, chain: readonly Backup[]) {
  try {
    yield* framesOfChain(files, chain);
  } catch (error) {
    throw error instanceof KeyError ? new Refusal('bad-request', error.message) : error;
  }
}

/** Opens a backup by the name that GET /admin/backups lists. Throws Refusal or StorageError. */
export async function openBackup(env: RouterEnv, name: string): Promise<StoredBackup> {
  const [, folder = ''] = /^([a-z0-9-]+(?:\.[a-z0-9_-]+)?)\/[\w.-]+$/.exec(name) ?? [];
  const destinations = destinationsToRead(env, [jurisdictionOfFolder(folder)]);
  if (destinations.length === 0) throw new Refusal('bad-request', noDestination());
  for (const destination of folder === '' ? [] : destinations) {
    const files = destination.open();
    const all = backupsIn(await listWithin(restoreListMs, () => files.list(folder)));
    const backup = all.find((entry) => entry.name === name);
    if (backup === undefined) continue;
    const chain = chainOf(all, backup);
    if (chain === 'broken')
      throw new Refusal('bad-snapshot', `the backup cannot be restored: ${brokenChain}`);
    return {
      frames: framesOrRefusal(files, chain),
      jurisdiction: jurisdictionOfFolder(folder),
      hold: () => holdRestored(env, destination, backup),
    };
  }
  const quoted = JSON.stringify(name.slice(0, 200));
  throw new Refusal('backup-not-found', `the backup ${quoted} does not exist`);
}
