/** The commands of `quorate tenants` for backups and restores. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { futureWarning, isFromFuture } from '../../../src/backup/rule.ts';
import { ownerOf } from '../../../src/backup/saved.ts';
import { defaultTenant } from '../../../src/common/protocol/member.ts';
import type { Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import type { Rule } from '../../../src/common/settings/settings.ts';
import { backUp, keepRule } from '../backup.ts';
import type { Connection } from '../connection.ts';
import { warn } from '../flags.ts';
import { print, table } from '../output.ts';
import {
  adminEndpoint,
  adminTimeoutMs,
  type Json,
  listAll,
  listLastingTenants,
  requestJson,
  tenantPath,
} from '../requests.ts';
import {
  backupStatusOf,
  type RestoreFlags,
  reportChecked,
  reportRestored,
  reportStatus,
  restoreAll,
  warnOfHistory,
  warnOfTokens,
} from '../restore-all.ts';
import { defineAction } from '../run.ts';
import { noTimeout } from '../snapshot.ts';

/**
 * A tenant in the state `creating` may be an adopted, recovered or restored one that has data, so a backup waits as long
 * as a creation takes. Returns no tenant if it has been deleted meanwhile.
 */
async function afterCreation(connection: Connection, listed: Tenant): Promise<Tenant[]> {
  let tenant = listed;
  while (tenant.state === 'creating' && dateMs() - Date.parse(tenant.created_at) < adminTimeoutMs) {
    await sleep(500);
    try {
      tenant = await requestJson<Tenant>(adminEndpoint(connection), 'GET', tenantPath(tenant.name));
    } catch (error) {
      if (Object(error).status === 404) return [];
      throw error;
    }
  }
  return [tenant];
}

const backupHelp = `
The destination is a directory, or s3://bucket/prefix with the QUORATE_AWS_* variables.
To encrypt the backups, set QUORATE_BACKUP_KEYS. The command reads these from its own environment.

Each backup is a full one. The registry and the tokens are not saved, so a disaster recovery from these
backups needs --without-registry. The command exits with 4 if a tenant was not saved.`;

export function defineBackup(tenants: Command): void {
  defineAction(
    tenants
      .command('backup <destination>')
      .description('back up each tenant that has changed since its last backup')
      .addHelpText('after', backupHelp)
      .option(
        '--keep <rule>',
        'backups to keep, like "24 hourly, 7 daily"; the others are deleted, unless the service has marked them to be kept',
        keepRule,
      )
      .option('--include-default', 'back up the tenant "default" too', true)
      .option('--no-include-default', 'leave out the tenant "default"'),
    "quorate tenants backup /var/backups/quorate --keep '24 hourly, 7 daily'",
    async (connection, destination: string, flags: { keep?: Rule; includeDefault: boolean }) => {
      // The server first looks for implicit tenants that have not reported yet.
      const headers = { prefer: 'discover' };
      await requestJson(
        adminEndpoint(connection),
        'GET',
        '/admin/tenants?limit=1',
        undefined,
        headers,
      );
      const listed = await listLastingTenants(connection, { include: 'all' });
      const all: Tenant[] = [];
      for (const tenant of listed)
        if (flags.includeDefault || tenant.name !== defaultTenant)
          all.push(...(await afterCreation(connection, tenant)));
      return backUp(connection, all, destination, flags);
    },
  );
}

const pollMs = 1_000;

async function failingRound(connection: Connection): Promise<Json | undefined> {
  const jobs = await listAll(connection, '/admin/jobs', { failing: '1' });
  return jobs.find(({ kind }) => kind === 'backups');
}

/** Starts a round of backups, and waits for it. Returns false if the round has failed, or if --timeout has passed. */
async function backUpNow(connection: Connection): Promise<boolean> {
  const untilMs = performance.now() + (connection.timeoutMs ?? Number.POSITIVE_INFINITY);
  const earlier = await failingRound(connection);
  await requestJson({ ...adminEndpoint(connection), waits: true }, 'POST', '/admin/backups');
  console.error('Waiting for a round of backups, which continues if you interrupt this command.');
  while (performance.now() < untilMs) {
    await sleep(pollMs);
    const { schedule } = await backupStatusOf(connection);
    // Rounds that outlast their interval never pause, so they have no `next_round_at`.
    if (schedule === null) break;
    if (schedule?.request_pending === false || schedule?.next_round_at) return true;
    const failing = await failingRound(connection);
    // The cause of a failure from before the request may have been fixed.
    const isOld =
      failing?.failing_since === earlier?.failing_since && failing?.failures === earlier?.failures;
    if (!failing || isOld) continue;
    warn(`${failing.error}. The service keeps trying.`);
    break;
  }
  return false;
}

interface BackupsFlags {
  readonly check?: true;
  readonly now?: true;
}

const backupsHelp = `
The column "owner" shows "former" for a backup of a deleted tenant, or of an earlier tenant with this
name, which may hold another customer's data. It shows "same_origin" for one from before the tenant
was restored in place or emptied.

--check reads the backups for at most 30 seconds, newest first. It exits with 4 if one is damaged, or
if the newest was not verified. --now exits with 4 if a tenant was not saved, or after --timeout.`;

export function defineBackups(tenants: Command): void {
  defineAction(
    tenants
      .command('backups [name]')
      .description('list the latest scheduled backup of each tenant, or all backups of one tenant')
      .option(
        '--check',
        'verify the backups by reading them, and show their keys (requires a tenant name)',
      )
      .option('--now', 'first back up every tenant that has changed, and wait for that')
      .addHelpText('after', backupsHelp),
    'quorate tenants backups acme --check',
    async (connection, name: string | undefined, { check, now }: BackupsFlags) => {
      if (name === '') warn('the name is empty, so all tenants are listed');
      const isSaved = !now || (await backUpNow(connection));
      const filter = { ...(name && { tenant: name }), ...(check && { check: '1' }) };
      const items = await listAll(connection, '/admin/backups', filter);
      const fields = [
        'tenant',
        'taken_at',
        'revision',
        'bytes',
        'backup',
        'fault',
        'check',
        'owner',
        'key_id',
      ];
      // The status only adds advice to the list.
      const status = await backupStatusOf(connection).catch(() => null);
      // `former` would suggest another customer's data.
      const rows = items.map((item) =>
        item.same_origin ? { ...item, owner: 'same_origin' } : item,
      );
      print(connection.isJson, { items, key_id: status?.key_id }, table(rows, fields));
      if (items.length === 0) console.error(`No backups ${name ? `of ${name} ` : ''}were found.`);
      if (status?.schedule?.next_round_at === null)
        console.error(
          'A round of backups is in progress. Run this command again to see its backups.',
        );
      for (const { backup, taken_at } of items)
        if (isFromFuture({ atMs: Date.parse(String(taken_at)) }, dateMs()))
          warn(futureWarning(String(backup)));
      reportStatus(status);
      const code = check ? reportChecked(items) : 0;
      const isMissing = items.some(({ fault }) => fault) || (name && items.length === 0);
      return isSaved && !(now && isMissing) ? code : 4;
    },
  );
}

export function defineRestore(tenants: Command): void {
  defineAction(
    tenants
      .command('restore [name] [backup]')
      .description(
        'create the tenant [name] from a scheduled backup, or restore a lost deployment with --all',
      )
      .option('--all', 'restore every tenant of a lost deployment, with its settings and tokens')
      .option(
        '--at <time>',
        'use the last backups at or before this time, like 2026-12-21T10:00Z or 2h; a date includes that whole day (UTC)',
      )
      .option('--deployment <id>', 'which deployment to restore, if several have backups')
      .option(
        '--replace',
        'replace tenants that have data; their data is kept like that of a deleted tenant, and their API tokens stop working',
      )
      .option(
        '--other-origin',
        'allow a backup of another tenant, or of an earlier tenant with this name, to replace [name]',
      )
      .option(
        '--revive <names>',
        'with --all, bring back these purged tenants (comma-separated)',
        (names) => names.split(','),
      )
      .option(
        '--run-tasks',
        'with --all, let scheduled tasks run instead of holding them; never use it in a rehearsal',
      )
      .option('--dry-run', 'show what would be restored, and change nothing')
      .option(
        '--without-registry',
        'restore from backups that lack the list of tenants and their settings, such as those of "tenants backup"',
      )
      .option(
        '--dismiss',
        'with --all, give up on tenants that could not be restored; they start with no data',
      ),
    'quorate tenants restore acme-restored acme/2026-12-22T010000Z.g5f0c1a2b3c4d5e6f.r181.snapshot',
    async (
      connection,
      name: string | undefined,
      backup: string | undefined,
      flags: RestoreFlags & { readonly otherOrigin?: true },
    ) => {
      const { all, at, deployment, dryRun, withoutRegistry, dismiss } = flags;
      if (all && flags.otherOrigin) throw new Error('--other-origin cannot be used with --all');
      if (all && name === undefined) return restoreAll(connection, flags);
      if (all || name === undefined || backup === undefined)
        throw new Error('give either a name and a backup, or --all');
      if ([at, deployment, dryRun, withoutRegistry, dismiss].some((item) => item !== undefined))
        throw new Error(
          '--at, --deployment, --dry-run, --without-registry and --dismiss require --all',
        );
      if (flags.revive) throw new Error('--revive requires --all');
      if (flags.runTasks) throw new Error('--run-tasks requires --all');
      if (flags.replace || ownerOf(backup)?.name === name) warnOfTokens();
      if (flags.replace) warnOfHistory();
      const { calls } = adminEndpoint(connection);
      const [path, body] = [
        `${tenantPath(name)}/restore`,
        JSON.stringify({ backup, replace: flags.replace, other_origin: flags.otherOrigin }),
      ];
      const response = await calls.open({ method: 'POST', path, kind: 'write', body }, noTimeout());
      const restored = (await response.json()) as Json;
      const fields = ['group', 'revision', 'voters', 'detail'];
      print(connection.isJson, restored, table([restored], fields));
      return reportRestored(restored, name);
    },
  );
}
