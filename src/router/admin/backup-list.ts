/** GET /admin/backups: the newest backup of each tenant, or all backups of one. It wakes no tenant. */
import * as v from 'valibot';
import { type Jurisdiction, jurisdictionOf, jurisdictions } from '../../api/jurisdiction.ts';
import { type TenantId, tenantPattern } from '../../api/member.ts';
import { framesOfChain } from '../../backup/chain.ts';
import { type Files, reasonOf } from '../../backup/files.ts';
import { framesOf } from '../../backup/format.ts';
import { contentOf } from '../../backup/parts.ts';
import { type Backup, backupsIn, brokenChain, chainOf, folderOf } from '../../backup/saved.ts';
import { nameOfLast, noteKey, parseNote } from '../../control/backups/notes.ts';
import { destinationsToRead, noDestination } from '../../control/backups/storage.ts';
import { listWithin } from '../../control/backups/tenant.ts';
import { readRows, tenantKey } from '../../control/registry.ts';
import { readRecord } from '../../control/tenants/records.ts';
import { remainingMs, TimeIsUp, within } from '../../group/deadline.ts';
import type { RouterEnv } from '../env.ts';
import { type Call, json } from '../rest/call.ts';
import { flag, integer, param, type QueryOf, timeout } from '../rest/params.ts';
import { Refusal } from '../rest/problems.ts';

const pageDefault = 100;
const pageMax = 1_000;
/** The last second of a request is kept for the response. */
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

const whole = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
export const backupsSchema = v.strictObject({
  items: v.array(
    v.strictObject({
      tenant: v.string(),
      /** The name to restore. It and the next four fields are absent if there is no backup yet. */
      backup: v.optional(v.string()),
      taken_at: v.optional(v.string()),
      revision: v.optional(whole),
      bytes: v.optional(whole),
      /** The Raft group that was saved. Backups of version 0.1.0 have none. */
      group: v.optional(v.string()),
      /** Why the tenant's backups currently fail. */
      fault: v.optional(v.string()),
      /** `ok`, or why the backup cannot be restored. Absent if it was not checked. */
      check: v.optional(v.string()),
    }),
  ),
  next_cursor: v.nullable(v.string()),
});
type Item = v.InferOutput<typeof backupsSchema>['items'][number];

export async function listBackups(
  call: Call,
  query: QueryOf<typeof backupsQuery>,
): Promise<Response> {
  const { tenant, check } = query;
  if (check && tenant === null)
    throw new Refusal('bad-request', 'check requires the tenant parameter');
  const page = tenant === null ? await newest(call, query) : await allOf(call, tenant, check);
  return json(page, { 'cache-control': 'no-store' });
}

async function newest(call: Call, { limit, cursor }: QueryOf<typeof backupsQuery>) {
  const wanted = limit ?? pageDefault;
  const from = cursor === null ? noteKey('') : `${noteKey(cursor)} `;
  const rows = await readRows(call, from, noteKey('').replace('/', '0'), wanted + 1);
  const items = rows.slice(0, wanted).map((row): Item => {
    const tenant = row.key.slice(noteKey('').length);
    const { id, last, fault } = parseNote(row, call.env);
    return {
      tenant,
      ...(last && shown({ ...last, name: nameOfLast({ name: tenant, id }, last) })),
      ...(fault && { fault: fault.detail }),
    };
  });
  return { items, next_cursor: rows.length > wanted ? (items.at(-1)?.tenant ?? null) : null };
}

const shown = ({ name, atMs, group, revision, bytes }: Omit<Backup, 'parts' | 'since'>) => ({
  ...{ backup: name, taken_at: new Date(atMs - (atMs % 1_000)).toISOString() },
  ...{ revision, bytes, ...(group && { group }) },
});

/**
 * The current tenant's backups, then those of earlier tenants with its name, each newest first. The
 * folders come from the destinations, because after a data loss the registry no longer knows their ids.
 */
async function allOf(call: Call, tenant: string, isChecked: boolean) {
  const current = (await readRecord(call, tenantKey(tenant)))?.tenant;
  const possible = current
    ? [current.jurisdiction]
    : (Object.keys(jurisdictions) as Jurisdiction[]);
  const destinations = destinationsToRead(call.env, possible);
  if (destinations.length === 0) throw new Refusal('bad-request', noDestination);
  const leftMs = () => remainingMs(call.deadline) - reserveMs;
  const checksums: Checksums = new Map();
  const found = await Promise.all(
    destinations.map((one) => foldersOf(one.open(), tenant, Math.max(reserveMs, leftMs()))),
  );
  const isCurrent = ({ folder }: Listing) => Number(folder === (current && folderOf(current)));
  const newestMs = ({ all }: Listing) => all[0]?.atMs ?? 0;
  const listings = found
    .flat()
    .sort((a, b) => isCurrent(b) - isCurrent(a) || newestMs(b) - newestMs(a));
  const items = new Map<string, Item>();
  for (const { files, all } of listings)
    for (const backup of all.filter(({ name }) => !items.has(name))) {
      const chain = chainOf(all, backup);
      let check = chain === 'broken' ? brokenChain : undefined;
      if (chain !== 'broken' && isChecked && leftMs() > 0)
        check = await checkChain(files, chain, checksums, leftMs());
      items.set(backup.name, { tenant, ...shown(backup), ...(check && { check }) });
    }
  return { items: [...items.values()], next_cursor: null };
}

interface Listing {
  readonly files: Files;
  readonly folder: string;
  readonly all: readonly Backup[];
}

/** The backups of each tenant that has or had this name. */
async function foldersOf(files: Files, name: string, ms: number): Promise<Listing[]> {
  const listAll = async () =>
    (await Promise.all([files.list(name), files.list('', `${name}.`)])).flat();
  const backups = backupsIn(await listWithin(ms, listAll));
  const folders = Map.groupBy(backups, (backup) => backup.name.split('/')[0] as string);
  return [...folders].map(([folder, all]) => ({ files, folder, all }));
}

/** The checksums of the backups that have been read, by name. */
type Checksums = Map<string, Uint8Array>;

/** Returns `ok` or the problem, and nothing if the time ran out. */
async function checkChain(
  files: Files,
  chain: readonly Backup[],
  checksums: Checksums,
  ms: number,
): Promise<string | undefined> {
  let isLate = false;
  const readAll = async () => {
    let before: Uint8Array | undefined;
    for (const backup of chain) {
      const frames = framesOf(contentOf(files, backup), before);
      before = checksums.get(backup.name);
      while (before === undefined && !isLate) {
        const { done, value } = await frames.next();
        if (done) before = value;
      }
      if (before !== undefined) checksums.set(backup.name, before);
    }
    return 'ok';
  };
  try {
    return await within(ms, readAll);
  } catch (error) {
    isLate = true;
    return error instanceof TimeIsUp ? undefined : reasonOf(error);
  }
}

/** The folder of a tenant with a jurisdiction ends with its id, which names the jurisdiction. */
const jurisdictionOfFolder = (folder: string) =>
  jurisdictionOf((folder.split('.')[1] ?? '') as TenantId);

interface StoredBackup {
  readonly frames: AsyncIterable<Uint8Array>;
  /** The jurisdiction of the tenant that was saved. */
  readonly jurisdiction: Jurisdiction | null;
}

/** Takes a name from the list. Throws Refusal or StorageError. */
export async function openBackup(env: RouterEnv, name: string): Promise<StoredBackup> {
  const [, folder = ''] = /^([a-z0-9-]+(?:\.[a-z0-9_-]+)?)\/[\w.-]+$/.exec(name) ?? [];
  const destinations = destinationsToRead(env, [jurisdictionOfFolder(folder)]);
  if (destinations.length === 0) throw new Refusal('bad-request', noDestination);
  for (const destination of folder === '' ? [] : destinations) {
    const files = destination.open();
    const all = backupsIn(await listWithin(restoreListMs, () => files.list(folder)));
    const backup = all.find((one) => one.name === name);
    if (backup === undefined) continue;
    const chain = chainOf(all, backup);
    if (chain === 'broken')
      throw new Refusal('bad-snapshot', `the backup cannot be restored: ${brokenChain}`);
    return { frames: framesOfChain(files, chain), jurisdiction: jurisdictionOfFolder(folder) };
  }
  const quoted = JSON.stringify(name.slice(0, 200));
  throw new Refusal('backup-not-found', `the backup ${quoted} does not exist`);
}
