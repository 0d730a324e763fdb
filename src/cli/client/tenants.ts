/** `quorate tenants`: the commands for a deployment's operator. */

import { type Command, InvalidArgumentError, Option } from 'commander';
import { defaultTenant } from '../../api/member.ts';
import type { RegionRisk } from '../../api/responses/tenant.ts';
import type { Rule } from '../../api/settings.ts';
import { mapSettings, settingList } from '../../api/tenant-settings.ts';
import { ownerOf } from '../../backup/saved.ts';
import { defineExport } from './apply/define.ts';
import { backUp, keepRule } from './backup.ts';
import { finishedClone } from './clone.ts';
import { type Connection, flagsOf, withConnection } from './connection.ts';
import { emptyIsDefault, integer, regionList, repeated, warn } from './flags.ts';
import { momentHelp } from './history.ts';
import { cell, print, table, writeOutput } from './output.ts';
import {
  adminEndpoint,
  adminTimeoutMs,
  type Json,
  listAll,
  listLastingTenants,
  listTenants,
  requestJson,
  tenantPath,
  warnOfImplicitTenants,
} from './requests.ts';
import {
  type RestoreFlags,
  reportChecked,
  reportRestored,
  restoreAll,
  warnOfBackups,
  warnOfTokens,
} from './restore-all.ts';
import { defineAction } from './run.ts';
import { waitUntilSettled } from './settled.ts';
import { noTimeout } from './snapshot.ts';

const tenantFields = ['name', 'state', 'size', 'regions', 'labels', 'created_at'];
const usageFields = ['day', 'name', 'requests', 'rows_written', 'awake_seconds', 'bytes'];

/** The columns for replicas and local reads appear only if a tenant has used them. */
const fieldsOf = (tenants: readonly Json[]) => [
  ...tenantFields,
  ...['replicas', 'local_reads'].filter((field) => tenants.some((tenant) => field in tenant)),
];

/** The flags that `create` and `update` share. */
interface Settings extends Json {
  readonly label?: readonly string[];
}

const parsers = { integer, limit, text: String, regions: regionList, labels: repeated };

function withSettings(command: Command): Command {
  for (const { flags, syntax } of settingList)
    for (const [flag, help] of Object.entries(flags))
      if (syntax === 'boolean') command.option(flag, help);
      else command.option(flag, help, parsers[syntax] as (text: string) => unknown);
  return command;
}

function limit(text: string): number | 'none' {
  if (text === 'none') return text;
  if (/^\d{1,16}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('Expected a whole number or "none".');
}

interface CloneFlags {
  readonly at?: string;
  readonly label?: readonly string[];
}

function labelsIn(texts: readonly string[]): Readonly<Record<string, string>> {
  const pairs = texts.map((item) => {
    const [name, value] = item.split(/=(.*)/s, 2);
    if (value === undefined) throw new Error(`invalid label ${item}: expected name=value`);
    return [name, value] as const;
  });
  return Object.fromEntries(pairs);
}

function bodyOf(settings: Settings, labels: readonly string[]) {
  return {
    ...mapSettings(({ name, syntax }) => {
      const value = settings[name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())];
      return value === (syntax === 'limit' ? 'none' : 'default') ? null : value;
    }),
    ...(labels.length > 0 ? { labels: labelsIn(labels) } : {}),
  };
}

interface CreateFlags extends Settings {
  readonly regions?: readonly string[];
  readonly adopt?: true;
}

interface UpdateFlags extends Settings {
  readonly removeLabel?: readonly string[];
}

interface ListFlags {
  readonly all?: true;
  readonly attention?: true;
  readonly deleted?: true;
  readonly includeDefault?: true;
}

interface UsageFlags {
  readonly from?: string;
  readonly to?: string;
  readonly csv?: true;
}

/** Prints all pages of the usage report as one CSV table. */
async function printCsv(connection: Connection, filter: Readonly<Record<string, string>>) {
  if (connection.isJson) warn('--json is ignored, because --csv was given');
  const { calls, timeoutMs = adminTimeoutMs } = adminEndpoint(connection);
  const first = `/admin/usage?${new URLSearchParams({ ...filter, as: 'csv' })}`;
  for (let path: string | undefined = first; path !== undefined; ) {
    const request = { method: 'GET', path, kind: 'read' } as const;
    const page = await calls.open(request, AbortSignal.timeout(timeoutMs), /csv/);
    const text = await page.text();
    await writeOutput(path === first ? text : text.slice(text.indexOf('\n') + 1));
    path = /<([^>]+)>/.exec(page.headers.get('link') ?? '')?.[1];
  }
}

/**
 * Prints the tenant once it is ready. If it does not become ready, also prints `shortfall`. Returns
 * the exit code.
 */
async function printSettled(connection: Connection, initial: Json, shortfall: string) {
  const { tenant, code } = await waitUntilSettled(adminEndpoint(connection), initial, shortfall);
  print(connection.isJson, tenant, table([tenant], fieldsOf([tenant])));
  return code;
}

/** Waits for the replicas and local reads that a request has set, and prints the tenant. Returns the exit code. */
function printWithReads(connection: Connection, tenant: Json) {
  if (typeof tenant.warning === 'string') warn(tenant.warning);
  const shortfall = `The settings of ${tenant.name} are saved, but have not taken effect yet`;
  return printSettled(connection, tenant, shortfall);
}

const setsReads = ({ replicas, localReads }: Settings) => (replicas ?? localReads) !== undefined;

const notOpenYet = (name: string) =>
  `${name} was replaced, but it may still refuse requests or lack members`;

export function defineJobs(program: Command): void {
  defineAction(
    program
      .command('jobs')
      .description("list the deployment's background jobs, such as backups and alerts")
      .option('--failing', 'list only jobs that are failing or have failed permanently'),
    'quorate jobs --failing',
    async (connection, { failing }: { failing?: true }) => {
      const items = await listAll(connection, '/admin/jobs', failing && { failing: '1' });
      const fields = ['kind', 'subject', 'state', 'next_run_at', 'failures', 'error'];
      print(connection.isJson, { items }, table(items, fields));
    },
  );
}

export function defineTenants(program: Command): void {
  const tenants = program
    .command('tenants')
    .description("manage tenants (requires the deployment's API_TOKEN or an operator token)");
  withConnection(tenants).hook('preAction', (_tenants, command) => {
    if (flagsOf(command).tenant !== undefined)
      warn(`--tenant is ignored by quorate tenants ${command.name()}`);
  });
  const change = async (connection: Connection, name: string, patch: object) => {
    const tenant = await requestJson(adminEndpoint(connection), 'PATCH', tenantPath(name), patch);
    print(connection.isJson, tenant, table([tenant], tenantFields));
    if (
      typeof tenant.warning === 'string' &&
      ['regions', 'history', 'size'].some((field) => field in patch)
    )
      warn(tenant.warning);
    if (tenant.move && !connection.isJson)
      console.error(`to follow the move, run: quorate tenants get ${name}`);
  };
  defineAction(
    tenants
      .command('list', { isDefault: true })
      .description('list the tenants')
      .option('--attention', 'list only tenants that need attention, with the reasons')
      .option('--deleted', 'list the deleted and replaced tenants that can still be undeleted')
      .option('--include-default', 'also list the tenant "default"')
      .option('--all', 'also list "default" and the implicit tenants'),
    'quorate tenants --attention',
    async (connection, { all, attention, deleted, includeDefault }: ListFlags) => {
      const items = await listTenants(connection, {
        ...(attention && { attention: '1' }),
        ...(deleted && { state: 'deleted' }),
        ...(includeDefault && { include: 'default' }),
        ...(all && { include: 'all' }),
      });
      if (items.length === 0 && !deleted && !attention) await warnOfImplicitTenants(connection);
      const defaultFields = deleted ? ['name', 'id', 'deleted_at', 'purge_at'] : fieldsOf(items);
      const fields = attention ? ['name', 'attention', 'labels'] : defaultFields;
      print(connection.isJson, { items }, table(items, fields));
      if (!attention || connection.isJson) return;
      for (const { name, region_risk } of items) {
        const command = (region_risk as RegionRisk | undefined)?.command;
        if (command) console.error(`to spread ${name} over three regions, run: ${command}`);
      }
    },
  );
  defineExport(tenants);
  defineAction(
    tenants
      .command('backup <destination>')
      .description(
        'back up each tenant that has changed since its last backup, except "default" and implicit tenants',
      )
      .addHelpText(
        'after',
        '\nThe destination is a directory, or s3://bucket/prefix with the AWS_* variables.',
      )
      .option(
        '--keep <rule>',
        'backups to keep, like "24 hourly, 7 daily"; the others are deleted',
        keepRule,
      )
      .option('--include-default', 'also back up the tenant "default"'),
    "quorate tenants backup /var/backups/quorate --keep '24 hourly, 7 daily'",
    async (connection, destination: string, flags: { keep?: Rule; includeDefault?: true }) => {
      const all = await listLastingTenants(
        connection,
        flags.includeDefault && { include: 'default' },
      );
      if (!flags.includeDefault) warn('the tenant "default" is left out; add --include-default');
      await warnOfImplicitTenants(connection);
      return backUp(connection, all as never, destination, flags);
    },
  );
  defineAction(
    tenants
      .command('usage')
      .description('show the daily usage of each tenant, for billing (default: today)')
      .option(
        '--from <day>',
        'first day to include, in UTC, like 2026-12-01',
        emptyIsDefault('--from'),
      )
      .option('--to <day>', 'last day to include', emptyIsDefault('--to'))
      .option('--csv', 'print CSV'),
    'quorate tenants usage --from 2026-12-01 --to 2026-12-31 --csv',
    async (connection, { csv, from, to }: UsageFlags) => {
      const days = { ...(from && { from }), ...(to && { to }) };
      if (csv) return printCsv(connection, days);
      const items = await listAll(connection, '/admin/usage', days);
      if (items.length === 0) console.error('no usage was recorded for these days (UTC)');
      print(connection.isJson, { items }, table(items, usageFields));
    },
  );
  defineAction(
    tenants
      .command('backups [name]')
      .description('list the latest scheduled backup of each tenant, or all backups of one tenant')
      .option('--check', 'verify the backups by reading them (requires a tenant name)'),
    'quorate tenants backups acme --check',
    async (connection, name: string | undefined, { check }: { check?: true }) => {
      if (name === '') warn('the name is empty, so all tenants are listed');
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
      ];
      print(connection.isJson, { items }, table(items, fields));
      if (items.length === 0) console.error(`No backups ${name ? `of ${name} ` : ''}were found.`);
      await warnOfBackups(connection);
      return check ? reportChecked(items) : 0;
    },
  );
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
        '--revive <names>',
        'with --all, bring back these purged tenants (comma-separated)',
        (names) => names.split(','),
      )
      .option('--dry-run', 'show what would be restored, and change nothing')
      .option(
        '--without-registry',
        'restore from backups that lack the list of tenants and their settings, such as those of version 0.1.0',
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
      flags: RestoreFlags,
    ) => {
      const { all, at, deployment, dryRun, withoutRegistry, dismiss } = flags;
      if (all && name === undefined) return restoreAll(connection, flags);
      if (all || name === undefined || backup === undefined)
        throw new Error('give either a name and a backup, or --all');
      if ([at, deployment, dryRun, withoutRegistry, dismiss].some((item) => item !== undefined))
        throw new Error(
          '--at, --deployment, --dry-run, --without-registry and --dismiss require --all',
        );
      if (flags.revive) throw new Error('--revive requires --all');
      if (flags.replace || ownerOf(backup)?.name === name) warnOfTokens();
      const { calls } = adminEndpoint(connection);
      const [path, body] = [
        `${tenantPath(name)}/restore`,
        JSON.stringify({ backup, replace: flags.replace }),
      ];
      const response = await calls.open({ method: 'POST', path, kind: 'write', body }, noTimeout());
      const restored = (await response.json()) as Json;
      const fields = ['group', 'revision', 'voters', 'detail'];
      print(connection.isJson, restored, table([restored], fields));
      return reportRestored(restored);
    },
  );
  defineAction(
    tenants.command('get <name>').description('show a tenant with its limits and storage use'),
    'quorate tenants get acme',
    async (connection, name: string) => {
      const tenant = await requestJson(adminEndpoint(connection), 'GET', tenantPath(name));
      const rows = Object.entries(tenant).map(([field, value]) => [field, cell(value)]);
      print(connection.isJson, tenant, rows);
    },
  );
  defineAction(
    withSettings(tenants.command('create <name>'))
      .description('create a tenant (safe to repeat with the same options)')
      .option(
        '--region, --regions <list>',
        'a region for each member, like weur,eeur,enam; the leader runs in the first one',
        regionList,
      )
      .addOption(
        new Option('--jurisdiction <name>', 'keep the tenant’s data in this jurisdiction').choices([
          'eu',
          'us',
          'fedramp',
        ]),
      )
      .option('--adopt', 'register a tenant that was created implicitly, keeping its data')
      // `--label a=1 b=2` means two labels, because no tenant can be named b=2.
      .allowExcessArguments(),
    'quorate tenants create acme --size 3 --label plan=gold',
    async (connection, name: string, flags: CreateFlags, { args }: Command) => {
      const regions = flags.regions?.length ? flags.regions : undefined;
      const labels = [...(flags.label ?? []), ...args.slice(1)];
      const body = { labels: {}, ...bodyOf(flags, labels), regions, adopt: flags.adopt };
      const tenant = await requestJson(adminEndpoint(connection), 'PUT', tenantPath(name), body);
      if (setsReads(flags)) return printWithReads(connection, tenant);
      if (typeof tenant.warning === 'string') warn(tenant.warning);
      print(connection.isJson, tenant, table([tenant], tenantFields));
      return 0;
    },
  );
  defineAction(
    tenants
      .command('clone <name> <new-name>')
      .description('create a tenant with a copy of another tenant’s keys')
      .option('--at <time>', `copy the keys as of ${momentHelp}`)
      .option('--label <name=value>', 'add a label (repeatable)', repeated),
    'quorate tenants clone acme acme-yesterday --at 1d',
    async (connection, name: string, as: string, { at, label = [] }: CloneFlags) => {
      const body = { as, at, labels: labelsIn(label) };
      const client = adminEndpoint(connection);
      const initial = await requestJson(
        { ...client, waits: true },
        'POST',
        `${tenantPath(name)}/clone`,
        body,
      );
      if (typeof initial.warning === 'string') warn(initial.warning);
      const tenant = await finishedClone(client, tenantPath(as), initial);
      return printSettled(connection, tenant, `${as} has all the keys, but it still lacks members`);
    },
  );
  defineAction(
    withSettings(tenants.command('update <name>'))
      .description('change a tenant’s limits, labels, regions, replicas or number of members')
      .option(
        '--region, --regions <list>',
        'move the tenant to these regions, like weur,eeur,enam; the leader runs in the first one; "none" clears the setting',
        regionList,
      )
      .option('--remove-label <name>', 'remove a label (repeatable)', repeated),
    'quorate tenants update acme --requests-per-second 500 --quota-bytes none',
    async (connection, name: string, flags: UpdateFlags) => {
      const removed = (flags.removeLabel ?? []).map((item) => [item, null]);
      const { labels, ...patch } = bodyOf(flags, flags.label ?? []);
      const all = { ...Object.fromEntries(removed), ...labels };
      const body = {
        ...patch,
        ...(Object.keys(all).length > 0 ? { labels: all } : {}),
      };
      if (!setsReads(flags)) return change(connection, name, body);
      const tenant = await requestJson(adminEndpoint(connection), 'PATCH', tenantPath(name), body);
      return printWithReads(connection, tenant);
    },
  );
  defineAction(
    tenants.command('suspend <name>').description('reject a tenant’s requests, but keep its data'),
    'quorate tenants suspend acme',
    (connection, name: string) => change(connection, name, { state: 'suspended' }),
  );
  defineAction(
    tenants.command('resume <name>').description('resume a suspended tenant'),
    'quorate tenants resume acme',
    (connection, name: string) => change(connection, name, { state: 'active' }),
  );
  defineAction(
    tenants
      .command('delete <name>')
      .description(
        'delete a tenant, or empty "default"; it can be undeleted until its data is purged',
      )
      .option('--purge', 'erase the data immediately and permanently'),
    'quorate tenants delete acme',
    async (connection, name: string, { purge }: { purge?: true }) => {
      const path = `${tenantPath(name)}${purge ? '?purge=1' : ''}`;
      const tenant = await requestJson(adminEndpoint(connection), 'DELETE', path);
      if (!purge) print(connection.isJson, tenant, table([tenant], ['id', 'purge_at']));
    },
  );
  defineAction(
    tenants
      .command('empty <name>')
      .description(
        'replace a tenant with an empty one that has the same settings; the data can be undeleted',
      ),
    'quorate tenants empty acme',
    async (connection, name: string) => {
      const path = `${tenantPath(name)}/replace`;
      const tenant = await requestJson(
        { ...adminEndpoint(connection), waits: true },
        'POST',
        path,
        {},
      );
      const code = await printSettled(connection, tenant, notOpenYet(name));
      const { id, was_empty } = tenant.replaced as { id: string; was_empty: boolean };
      if (!was_empty && !connection.isJson)
        console.error(`to undo this, run: quorate tenants undelete ${name} ${id} --replace`);
      return code;
    },
  );
  defineAction(
    tenants
      .command('undelete <name> <id>')
      .description(
        'recover a deleted tenant; <id> is the ID that "tenants delete" printed, which is often the same as the name',
      )
      .option(
        '--replace',
        'replace the tenant that has the name now, and keep it as a deleted tenant',
      ),
    'quorate tenants undelete acme acme',
    async (connection, name: string, id: string, { replace }: { replace?: true }) => {
      const path = `${tenantPath(name)}/undelete`;
      // The name `default` is never free, so undeleting it is always a replacement.
      const waits = replace || name === defaultTenant;
      const client = { ...adminEndpoint(connection), ...(waits && { waits }) };
      const tenant = await requestJson(client, 'POST', path, { id, replace });
      if (waits) return printSettled(connection, tenant, notOpenYet(name));
      print(connection.isJson, tenant, table([tenant], tenantFields));
      return 0;
    },
  );
}
