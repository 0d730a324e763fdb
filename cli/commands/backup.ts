/** `quorate tenants backup`: saves each tenant that has changed since its last backup. */

import { InvalidArgumentError } from 'commander';
import { mayLeave, missingDestination, suffixOf } from '../../src/backup/destination.ts';
import { withKeys } from '../../src/backup/encryption.ts';
import type { File } from '../../src/backup/files.ts';
import {
  KeyError,
  keyIdOf,
  keyProblem,
  keysName,
  noKey,
  parseKeys,
} from '../../src/backup/keys.ts';
import { correctDates } from '../../src/backup/order.ts';
import { prune } from '../../src/backup/prune.ts';
import { isFromFuture, isUpToDate } from '../../src/backup/rule.ts';
import {
  assertListed,
  type Backup,
  backupsIn,
  chainOf,
  folderOf,
  nameOf,
} from '../../src/backup/saved.ts';
import type { Jurisdiction } from '../../src/common/placement/jurisdiction.ts';
import type { Tenant } from '../../src/common/protocol/responses/tenant.ts';
import type { ReportedMember, V1 } from '../../src/common/protocol/responses/v1.ts';
import { dateMs } from '../../src/common/runtime/clock.ts';
import { parseRule, type Rule } from '../../src/common/settings/settings.ts';
import { backupKeys, destinationVariables, type Target, targetAt } from './backup-target.ts';
import type { Connection } from './connection.ts';
import { print, table } from './output.ts';
import { adminEndpoint, type Json, requestJson } from './requests.ts';
import { backupStatusOf } from './restore-all.ts';
import { explainError } from './run.ts';
import { openSnapshot } from './snapshot.ts';

export function keepRule(text: string): Rule {
  const rule = parseRule(text);
  if (rule !== 'invalid') return rule;
  throw new InvalidArgumentError('Use a rule such as "24 hourly, 7 daily, 4 weekly, 12 monthly".');
}

/** `address` is a directory or s3://bucket/prefix. Returns exit code 4 if any tenant was not saved. */
export async function backUp(
  connection: Connection,
  tenants: readonly Tenant[],
  address: string,
  { keep }: { readonly keep?: Rule },
): Promise<number> {
  // An unset variable would put the backups into the current directory, and report success.
  if (address.trim() === '')
    throw new Error('the destination is empty; give a directory, or s3://bucket/prefix');
  const targetOf = targetsAt(address);
  parseKeys(backupKeys()); // Throws if the list is invalid.
  if (backupKeys() === '' && (await backupStatusOf(connection)).key_id)
    throw new Error(
      `the service encrypts its backups, but this command has no key; set ${keysName} here too, or set it to ${noKey} to write unencrypted files`,
    );
  const rows: Json[] = [];
  let failures = 0;
  for (const tenant of tenants) {
    try {
      if (tenant.state === 'creating')
        throw new Error(
          'it was not saved, because its creation or restore is unfinished; see `quorate jobs --failing`',
        );
      const result = await backUpTenant(connection, tenant, targetOf(tenant), keep ?? null);
      if (result !== 'unchanged') rows.push(result);
    } catch (error) {
      failures += 1;
      console.error(`${tenant.name}: ${error instanceof Error ? explainError(error) : error}`);
    }
  }
  const unchanged = tenants.length - rows.length - failures;
  print(
    connection.isJson,
    { saved: rows, unchanged, failures },
    table(rows, ['name', 'revision', 'bytes', 'file']),
  );
  return failures > 0 ? 4 : 0;
}

/** The returned function throws for a tenant whose jurisdiction has no destination. */
function targetsAt(address: string): (tenant: Tenant) => Target {
  const general = targetAt(address);
  const targets = new Map<Jurisdiction, Target>();
  return ({ jurisdiction }) => {
    if (!jurisdiction) return general;
    const variables = destinationVariables();
    const own = variables[`BACKUP_TO${suffixOf(jurisdiction)}`]?.trim();
    if (!own && mayLeave(jurisdiction, variables)) return general;
    if (!own) throw new Error(missingDestination(jurisdiction));
    return targets.getOrInsertComputed(jurisdiction, () => targetAt(own, jurisdiction));
  };
}

async function backUpTenant(
  connection: Connection,
  tenant: Tenant,
  target: Target,
  keep: Rule | null,
): Promise<Json | 'unchanged'> {
  const { name, usage } = tenant;
  const directory = folderOf(tenant);
  const pruneDirectory = async (listing: readonly File[]) => {
    const [error] = await prune(target, listing, keep, dateMs());
    if (error) console.error(`${name}: old backups were not deleted: ${error}`);
  };
  const before = await target.listCached(directory);
  // Pruning first makes room in a destination that is full.
  await pruneDirectory(before);
  const newest = newestIn(before);
  const isCurrent = isUpToDate(usage && { ...usage, atMs: Date.parse(usage.reported_at) }, newest);
  const list = backupKeys();
  if (isCurrent && list === '') return 'unchanged';
  // A file that cannot be read must not prevent its replacement.
  const keyId =
    newest &&
    (await withKeys(target, list)
      .keyIdIn(newest.name)
      .catch(() => undefined));
  if (isCurrent && keyId === (keyIdOf(list) ?? noKey)) return 'unchanged';
  const problem = keyProblem(list, keyId === noKey ? undefined : keyId);
  if (problem) throw new KeyError(problem);

  const client = adminEndpoint(connection, { tenant: name });
  const atMs = dateMs();
  const snapshot = await openSnapshot(client);
  try {
    const { revision } = snapshot;
    const file = nameOf(directory, { atMs, group: await groupOf(client), revision, since: null });
    const bytes = await target.save(snapshot, file);
    const after = await target.list(directory);
    assertListed(after, file, bytes);
    await correctDates(target, after, file);
    await pruneDirectory(after);
    return { name, revision, bytes, file: target.pathOf(file) };
  } finally {
    // An unread response would keep the process alive, and the snapshot open at the member.
    snapshot.content.destroy();
  }
}

function newestIn(listing: readonly File[]): Backup | undefined {
  const all = backupsIn(listing).filter((backup) => !isFromFuture(backup, dateMs()));
  return all.find((backup) => chainOf(all, backup) !== 'broken');
}

async function groupOf(client: Pick<Connection, 'calls'>): Promise<string> {
  const { leader, members } = await requestJson<
    Pick<V1['status'], 'leader'> & { members: ReportedMember[] }
  >(client, 'GET', '/v1/status');
  const group = members.find(({ place }) => place === leader)?.groupId;
  if (group) return group;
  throw new Error('the tenant has no leader at the moment; try again');
}
