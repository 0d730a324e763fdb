/** `quorate tenants restore --all`: starts the restore of a whole deployment, and follows it. */

import { setTimeout as sleep } from 'node:timers/promises';
import { noKey } from '../../src/backup/keys.ts';
import { fastPlanCursor } from '../../src/common/protocol/limits.ts';
import type { Admin } from '../../src/common/protocol/responses/admin.ts';
import type { Connection } from './connection.ts';
import { warn } from './flags.ts';
import { print, table } from './output.ts';
import {
  adminEndpoint,
  adminTimeoutMs,
  type Endpoint,
  type Json,
  requestJson,
} from './requests.ts';
import { explainError } from './run.ts';

export interface RestoreFlags {
  readonly all?: true;
  readonly at?: string;
  readonly deployment?: string;
  readonly dryRun?: true;
  readonly withoutRegistry?: true;
  readonly dismiss?: true;
  readonly replace?: true;
  readonly revive?: string[];
  readonly runTasks?: true;
}

type Result = Restore['items'][number]['result'];
type Restore = Admin['restoreAll'];

const path = '/admin/restore';
const pollMsMin = 1_000;
/** Each poll reads a row for every tenant, so polls become rarer to keep their share of the registry's time. */
const pollMsPerTenant = 2;
/** The default timeout is long, because the service reads the registry's whole backup before it responds. */
const requestMsMax = 1_800_000;
/** How long the command waits for an unreachable service, because the restore resumes after a restart. */
const unreachableMsMax = 120_000;
const fields = ['name', 'id', 'result', 'backup', 'detail'];

/** Restores, plans or dismisses, as the flags say. Returns exit code 4 if anything that was backed up is not restored. */
export async function restoreAll(connection: Connection, flags: RestoreFlags): Promise<number> {
  const client = { ...adminEndpoint(connection), timeoutMs: connection.timeoutMs ?? requestMsMax };
  if (flags.dismiss) {
    await dismiss(client, flags);
    return 0;
  }
  const { at, deployment, dryRun, withoutRegistry, replace, revive, runTasks } = flags;
  if (replace)
    warn(
      'A replaced tenant loses its history, even if you undo the restore, and gets the API tokens of its backup. Newer tokens stop working, and you have to repeat later revocations.',
    );
  const body = {
    at,
    deployment,
    dry_run: dryRun,
    cursor: dryRun ? fastPlanCursor : undefined,
    without_registry: withoutRegistry,
    replace,
    revive,
    run_tasks: runTasks,
  };
  const first = await requestJson<Restore>({ ...client, waits: true }, 'POST', path, body);
  const from = first.deployment && ` from deployment ${first.deployment}, as of ${first.backup_at}`;
  console.error(`${dryRun ? 'Planning a restore' : 'Restoring'}${from ?? ' without a registry'}`);
  for (const warning of first.warnings) warn(warning);
  const last = dryRun ? first : await follow(connection, first);
  for (const warning of last.warnings.slice(first.warnings.length)) warn(warning);

  const whole = await withAllPages(last, (cursor) =>
    dryRun
      ? requestJson(client, 'POST', path, { ...body, cursor })
      : requestJson(client, 'GET', `${path}?cursor=${cursor}`),
  );
  const report = dryRun
    ? { ...whole, counts: { ...whole.counts, ...countsOf(whole.items) } }
    : whole;
  print(connection.isJson, report, report.items.length > 0 ? table(report.items, fields) : []);
  printSummary(report, flags);
  return report.counts.failed > 0 || report.incomplete ? 4 : 0;
}

async function dismiss(client: Endpoint, { dryRun, replace }: RestoreFlags): Promise<void> {
  if (dryRun || replace)
    throw new Error(`--dismiss cannot be combined with ${dryRun ? '--dry-run' : '--replace'}`);
  await requestJson(client, 'DELETE', path);
  console.error('Dismissed. Any tenant that could not be restored now starts empty.');
}

/** Merges the later pages of a report into its first page, and prints their new warnings. */
async function withAllPages(
  first: Restore,
  fetchPage: (cursor: string) => Promise<Restore>,
): Promise<Restore> {
  const items = [...first.items];
  const warnings = new Set(first.warnings);
  let { incomplete = false } = first;
  for (let cursor = first.next_cursor; cursor !== null;) {
    const page = await fetchPage(cursor);
    items.push(...page.items);
    for (const warning of page.warnings.filter((item) => !warnings.has(item))) {
      warnings.add(warning);
      warn(warning);
    }
    incomplete ||= page.incomplete === true;
    cursor = page.next_cursor;
  }
  return { ...first, incomplete, warnings: [...warnings], items, next_cursor: null };
}

function countsOf(items: Restore['items']) {
  const count = (result: Result) => items.filter((item) => item.result === result).length;
  return {
    total: items.length,
    restored: count('restored'),
    skipped: count('skipped'),
    failed: count('failed'),
  };
}

/** Prints the totals, and what the operator has to do next. */
function printSummary(report: Restore, { at, dryRun }: RestoreFlags): void {
  const { counts, incomplete, holding_tasks: holding = 0 } = report;
  if (!dryRun)
    console.error(
      `Recreate the tenants that no backup knows${at ? ` and those that were created after ${at}` : ''}, or remove their IDs from your application. A recreated tenant gets a new ID.`,
    );
  console.error(
    `${dryRun ? 'Dry run, nothing was changed. Expected' : 'Finished'}: ${summaryOf(counts)}`,
  );
  if (holding > 0)
    console.error(
      `The scheduled tasks of ${holding} ${holding === 1 ? 'tenant' : 'tenants'} are held. Unless this is a rehearsal, release them with: quorate scheduled resume --all`,
    );
  if (incomplete)
    console.error(
      `The restore ${dryRun ? 'would be' : 'is'} incomplete. The warnings and details above say what is missing, and how to get it.`,
    );
  if (counts.failed > 0 && !dryRun)
    console.error(
      'The failed tenants stay unavailable. Run this command again to retry them, or add --dismiss to let them start empty.',
    );
}

const summaryOf = ({ total, restored, skipped, failed }: Restore['counts']) =>
  `${restored} of ${total} tenants restored, ${skipped} skipped, ${failed} failed`;

async function follow(connection: Connection, first: Restore): Promise<Restore> {
  let restore = first;
  let lastLine = '';
  const pauseMs = () => restore.counts.total * pollMsPerTenant;
  for (let dueMs = performance.now(); restore.state === 'running';) {
    await sleep(pollMsMin);
    if (performance.now() < dueMs) continue;
    let line: string;
    try {
      const timeoutMs = connection.timeoutMs ?? adminTimeoutMs + pauseMs();
      restore = await requestJson<Restore>(
        { ...adminEndpoint(connection), timeoutMs },
        'GET',
        path,
      );
      dueMs = performance.now() + pauseMs();
      line =
        summaryOf(restore.counts) + (restore.error ? `; retrying after: ${restore.error}` : '');
    } catch (error) {
      if (!(error instanceof Error) || performance.now() - dueMs > unreachableMsMax) throw error;
      line = `Waiting for the service: ${explainError(error)}`;
    }
    if (line !== lastLine && restore.state === 'running') console.error(line);
    lastLine = line;
  }
  if (restore.state === 'none')
    throw new Error('the deployment has lost its data again; start a new restore');
  return restore;
}

/** Explains why a tenant has no members, if the caller has permission to see the restore. */
export async function warnOfRestore(connection: Connection): Promise<void> {
  const restore = await requestJson<Restore>(adminEndpoint(connection), 'GET', path).catch(
    () => null,
  );
  if (restore?.state === 'running')
    warn('A restore is running, and tenants are unavailable until it has loaded them.');
  const failed = restore?.items.filter(({ result }) => result === 'failed') ?? [];
  if (failed.length > 0)
    warn(
      `The last restore failed on ${failed.map(({ name }) => name).join(', ')}. Run \`quorate tenants restore --all\` to retry and see the cause.`,
    );
}

/** Warns that API tokens are lost. Call it before a restore whose tenant may have applications. */
export function warnOfTokens(): void {
  warn(
    "This restore brings back no API tokens, and the tenant's present ones stop working. Give its applications new ones from `quorate tokens create`.",
  );
}

/** Call it before a restore that replaces a tenant's data. */
export function warnOfHistory(): void {
  warn(
    "A restore that replaces a tenant discards its history, including the backup's, and undoing the restore does not bring the history back. To read or revert earlier changes, restore the backup under another name.",
  );
}

/** Prints any further notes about a restored tenant, and returns the exit code. */
export function reportRestored({ wanted, replaced, warning }: Json, name: string): number {
  if (warning) warn(String(warning));
  const former = replaced as { readonly id: string; readonly was_empty: boolean } | undefined;
  if (former?.was_empty === false)
    console.error(
      `The data from before the restore is kept until it is purged. To bring it back, without its history, run: quorate tenants undelete ${name} ${former.id} --replace`,
    );
  if (wanted === undefined) return 0;
  console.error(
    'The data is restored, but the tenant lacks members or does not accept requests yet. The service keeps trying, and `quorate status` shows the current state.',
  );
  return 4;
}

/**
 * Prints the result of checking backups. Returns exit code 4 unless the newest backup is intact and none
 * is damaged. Older backups that the check had no time to read do not count as damaged.
 */
export function reportChecked(backups: readonly Json[]): number {
  const unverified = backups.filter(({ check }) => check !== 'ok');
  const unread = unverified.filter(({ check }) => check === undefined).length;
  const failed = unverified.length - unread;
  if (failed > 0) console.error(`${failed} of ${backups.length} backups failed the check.`);
  const plain = backups.filter(({ key_id }) => key_id === noKey).length;
  if (plain > 0) console.error(`${plain} of ${backups.length} backups are not encrypted.`);
  if (unread > 0) console.error(`${unread} of ${backups.length} backups were not read in time.`);
  return backups[0]?.check === 'ok' && failed === 0 ? 0 : 4;
}

export const backupStatusOf = (connection: Connection) =>
  requestJson<Admin['backupStatus']>(adminEndpoint(connection), 'GET', '/admin/backups/status');

/** Prints the encryption key's ID and the warnings, which the list of backups cannot show. */
export function reportStatus(status: Admin['backupStatus'] | null): void {
  if (status?.key_id) console.error(`New backups are encrypted with the key ${status.key_id}.`);
  for (const warning of status?.warnings ?? []) warn(warning);
  if (status?.scheduled === false)
    warn(
      'Scheduled backups are off. To turn them on, set QUORATE_BACKUP_EVERY in your Worker, or on every server.',
    );
  if (status?.started_empty)
    warn(
      'This deployment started empty. To restore these backups, run `quorate tenants restore --all`.',
    );
}
