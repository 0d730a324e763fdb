/** GET /admin/backups: the newest backup of each tenant, or all of one. No tenant is asked. */
import * as v from 'valibot';
import { tenantPattern } from '../../api/member.ts';
import { framesOfChain } from '../../backup/chain.ts';
import type { Files } from '../../backup/files.ts';
import { framesOf } from '../../backup/format.ts';
import { contentOf } from '../../backup/parts.ts';
import { type Backup, backupsIn, chainOf, folderOf } from '../../backup/saved.ts';
import { nameOfLast, noteIn, noteKey } from '../../control/backups/notes.ts';
import { backupFiles } from '../../control/backups/storage.ts';
import { readRows, tenantKey } from '../../control/registry.ts';
import { readRecord } from '../../control/tenants/records.ts';
import { remainingMs, TimeIsUp, within } from '../../group/deadline.ts';
import type { RouterEnv } from '../env.ts';
import { type Call, json } from '../rest/call.ts';
import { flag, integer, param, type QueryOf, timeout } from '../rest/params.ts';
import { Refusal } from '../rest/problems.ts';

const pageDefault = 100;
const pageMax = 1_000;
/** What is left of the time then is for the answer. */
const reserveMs = 1_000;
const missing = 'a backup that it goes on from is missing';

const tenantName = (expected: string) =>
  param({ type: 'string' }, (text) => (tenantPattern.test(text) ? text : null), expected);

export const backupsQuery = {
  tenant: tenantName('the name of a tenant'),
  check: flag,
  limit: integer(1, pageMax),
  cursor: tenantName('the next_cursor of the page before'),
  timeout,
};

const whole = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
export const backupsSchema = v.strictObject({
  items: v.array(
    v.strictObject({
      tenant: v.string(),
      /** What a restore takes. Absent, with the next three: the tenant has no backup yet. */
      backup: v.optional(v.string()),
      taken_at: v.optional(v.string()),
      revision: v.optional(whole),
      bytes: v.optional(whole),
      /** Why the tenant could not be saved since. Absent: it could. */
      fault: v.optional(v.string()),
      /** `ok`, or what is wrong with it. Absent: it was not read. */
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
  if (check && tenant === null) throw new Refusal('bad-request', 'check: name a tenant');
  const answer = tenant === null ? await newest(call, query) : await allOf(call, tenant, check);
  return json(answer, { 'cache-control': 'no-store' });
}

async function newest(call: Call, { limit, cursor }: QueryOf<typeof backupsQuery>) {
  const wanted = limit ?? pageDefault;
  const from = cursor === null ? noteKey('') : `${noteKey(cursor)} `;
  const rows = await readRows(call, from, noteKey('').replace('/', '0'), wanted + 1);
  const items = rows.slice(0, wanted).map((row): Item => {
    const tenant = row.key.slice(noteKey('').length);
    const { id, last, fault } = noteIn(row, call.env);
    return {
      tenant,
      ...(last && shown({ ...last, name: nameOfLast({ name: tenant, id }, last) })),
      ...(fault && { fault: fault.detail }),
    };
  });
  return { items, next_cursor: rows.length > wanted ? (items.at(-1)?.tenant ?? null) : null };
}

const shown = ({ name, atMs, revision, bytes }: Omit<Backup, 'parts' | 'since'>) => ({
  ...{ backup: name, taken_at: new Date(atMs - (atMs % 1_000)).toISOString() },
  ...{ revision, bytes },
});

/** The newest first, with those of the first tenant of that name. */
async function allOf(call: Call, tenant: string, isChecked: boolean) {
  const files = filesOf(call.env);
  const record = await readRecord(call, tenantKey(tenant));
  const folders = new Set([folderOf(record?.tenant ?? { name: tenant, id: tenant }), tenant]);
  const found = await Promise.all([...folders].map((folder) => files.list(folder)));
  const checksums: Checksums = new Map();
  const items: Item[] = [];
  for (const all of found.map(backupsIn))
    for (const backup of all) {
      const leftMs = remainingMs(call.deadline) - reserveMs;
      const isRead = isChecked && leftMs > 0;
      const check = isRead ? await checked(files, chainOf(all, backup), checksums, leftMs) : null;
      items.push({ tenant, ...shown(backup), ...(check && { check }) });
    }
  return { items, next_cursor: null };
}

/** Of the backups that were read, by name. */
type Checksums = Map<string, Uint8Array>;

/** Null: there was no time to read all of it. */
async function checked(
  files: Files,
  chain: readonly Backup[] | null,
  checksums: Checksums,
  ms: number,
): Promise<string | null> {
  let isLate = false;
  const readAll = async () => {
    let before: Uint8Array | undefined;
    for (const backup of chain ?? []) {
      const frames = framesOf(contentOf(files, backup), before);
      before = checksums.get(backup.name);
      while (before === undefined && !isLate) {
        const { done, value } = await frames.next();
        if (done) before = value;
      }
      if (before !== undefined) checksums.set(backup.name, before);
    }
    return chain === null ? missing : 'ok';
  };
  try {
    return await within(ms, readAll);
  } catch (error) {
    isLate = true;
    return error instanceof TimeIsUp ? null : String((error as Error).message);
  }
}

/** Throws Refusal if the deployment has no place for backups. */
function filesOf(env: RouterEnv): Files {
  const files = backupFiles(env);
  if (files) return files;
  throw new Refusal(
    'bad-request',
    'this deployment keeps no backups: set BACKUP_TO, or bind BACKUPS',
  );
}

/** The frames of a snapshot. Throws Refusal if there is no such backup. `name`: as the list has it. */
export async function openBackup(env: RouterEnv, name: string): Promise<AsyncIterable<Uint8Array>> {
  const [, folder = ''] = /^([a-z0-9-]+(?:\.[a-z0-9_-]+)?)\/[\w.-]+$/.exec(name) ?? [];
  const files = filesOf(env);
  const all = folder === '' ? [] : backupsIn(await files.list(folder));
  const backup = all.find((one) => one.name === name);
  if (backup === undefined)
    throw new Refusal(
      'backup-not-found',
      `there is no backup ${JSON.stringify(name.slice(0, 200))}`,
    );
  const chain = chainOf(all, backup);
  if (chain === null) throw new Refusal('bad-snapshot', missing);
  return framesOfChain(files, chain);
}
