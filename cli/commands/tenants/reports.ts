/** The commands of `quorate tenants` that only read. */
import type { Command } from 'commander';
import type { RegionRisk } from '../../../src/common/protocol/responses/tenant.ts';
import type { Connection } from '../connection.ts';
import { emptyIsDefault, warn } from '../flags.ts';
import { cell, print, table, writeOutput } from '../output.ts';
import {
  adminEndpoint,
  adminTimeoutMs,
  listAll,
  listTenants,
  requestJson,
  tenantPath,
  warningPrinter,
  warnOfImplicitTenants,
} from '../requests.ts';
import { defineAction } from '../run.ts';

import { fieldsOf } from './print.ts';

const usageFields = ['day', 'name', 'requests', 'rows_written', 'awake_seconds', 'bytes'];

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
  readonly fresh?: true;
}

/** Prints all pages of the usage report as one CSV table. */
async function printCsv(connection: Connection, filter: Readonly<Record<string, string>>) {
  if (connection.isJson) warn('--json is ignored, because --csv was given');
  const { calls, timeoutMs = adminTimeoutMs } = adminEndpoint(connection);
  const first = `/admin/usage?${new URLSearchParams({ ...filter, as: 'csv' })}`;
  const printWarning = warningPrinter();
  for (let path: string | undefined = first; path !== undefined;) {
    const request = { method: 'GET', path, kind: 'read' } as const;
    const page = await calls.open(request, AbortSignal.timeout(timeoutMs), /csv/);
    printWarning(page.headers);
    const text = await page.text();
    await writeOutput(path === first ? text : text.slice(text.indexOf('\n') + 1));
    path = /<([^>]+)>/.exec(page.headers.get('link') ?? '')?.[1];
  }
}

export function defineList(tenants: Command): void {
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
}

export function defineGet(tenants: Command): void {
  defineAction(
    tenants
      .command('get <name>')
      .description('show a tenant with its limits and storage use')
      .option('--fresh', 'query its members for the current size and revision'),
    'quorate tenants get acme',
    async (connection, name: string, { fresh }: { readonly fresh?: true }) => {
      const path = tenantPath(name) + (fresh ? '?fresh=true' : '');
      const tenant = await requestJson(adminEndpoint(connection), 'GET', path);
      const rows = Object.entries(tenant).map(([field, value]) => [
        // The API's name could be taken for the revision of the data, which is in `usage`.
        field === 'revision' ? 'settings_revision' : field,
        cell(value),
      ]);
      print(connection.isJson, tenant, rows);
    },
  );
}

export function defineUsage(tenants: Command): void {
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
      .option('--fresh', 'first collect the unreported usage, which wakes every tenant')
      .option('--csv', 'print CSV'),
    'quorate tenants usage --from 2026-12-01 --to 2026-12-31 --csv',
    async (connection, { csv, fresh, from, to }: UsageFlags) => {
      const days = { ...(from && { from }), ...(to && { to }), ...(fresh && { fresh: 'true' }) };
      if (csv) return printCsv(connection, days);
      const items = await listAll(connection, '/admin/usage', days);
      if (items.length === 0) console.error('no usage was recorded for these days (UTC)');
      print(connection.isJson, { items }, table(items, usageFields));
    },
  );
}
