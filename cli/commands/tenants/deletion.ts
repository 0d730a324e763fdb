/** The commands of `quorate tenants` that delete a tenant, or undo that. */
import type { Command } from 'commander';
import { defaultTenant } from '../../../src/common/protocol/member.ts';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import { warn } from '../flags.ts';
import { print, table } from '../output.ts';
import { adminEndpoint, requestJson, tenantPath } from '../requests.ts';
import { defineAction } from '../run.ts';

import { printSettled, tenantFields } from './print.ts';

const notOpenYet = (name: string) =>
  `${name} was replaced, but it may still refuse requests or lack members`;

export function defineDelete(tenants: Command): void {
  defineAction(
    tenants
      .command('delete <name>')
      .description(
        'delete a tenant, or empty "default"; it can be undeleted until its data is purged',
      )
      .option('--purge', 'erase the data immediately and permanently')
      .option('--id <id>', 'with --purge, select a deleted tenant that had this name'),
    'quorate tenants delete acme',
    async (connection, name: string, { purge, id }: { purge?: true; id?: string }) => {
      const query = new URLSearchParams({
        ...(purge && { purge: '1' }),
        ...(id !== undefined && { id }),
      });
      const path = `${tenantPath(name)}${query.size > 0 ? `?${query}` : ''}`;
      let copies: string[] = [];
      const onHeaders = (headers: Headers) => {
        copies = headers.get('kv-copies')?.split(', ') ?? [];
      };
      const tenant = await requestJson({ ...adminEndpoint(connection), onHeaders }, 'DELETE', path);
      if (!purge) print(connection.isJson, tenant, table([tenant], ['id', 'purge_at']));
      for (const copy of copies.filter((each) => each !== tenant.id))
        console.error(
          `a deleted copy remains; to purge it, run: quorate tenants delete ${name} --purge --id ${copy}`,
        );
    },
  );
}

interface EraseFlags {
  readonly name?: string;
  readonly backups?: string;
  readonly keep?: string;
}

export function defineErase(tenants: Command): void {
  defineAction(
    tenants
      .command('erase <id>')
      .description(
        "permanently delete a customer's tenant, its copies and their backups; <id> is any ID that the tenant has had",
      )
      .option('--name <name>', "the tenant's name, if an error asks for it")
      .option('--backups <ids>', 'also delete these unproven backups, separated by commas')
      .option(
        '--keep <ids>',
        'keep these possible copies, if an error asks for it, separated by commas',
      ),
    'quorate tenants erase acme',
    async (connection, id: string, { name, backups, keep }: EraseFlags) => {
      const body = { id, name, backups: backups?.split(','), keep: keep?.split(',') };
      const report = await requestJson<Admin['erasure']>(
        adminEndpoint(connection),
        'POST',
        '/admin/erasures',
        body,
      );
      print(connection.isJson, report, table([report], ['name', 'id', 'purged', 'deleted_files']));
      for (const left of report.remaining)
        console.error(`not removed yet: ${left.kind} ${left.id}: ${left.detail}`);
      for (const kept of report.unproven)
        console.error(
          `the backups from ${kept.first_at} to ${kept.last_at} may be another customer's; to delete them, add --backups ${kept.id}`,
        );
      for (const warning of report.warnings) warn(warning);
      return report.pending || report.unproven.length > 0 ? 4 : 0;
    },
  );
}

export function defineEmpty(tenants: Command): void {
  defineAction(
    tenants
      .command('empty <name>')
      .description(
        'replace a tenant with an empty one that has the same settings; the data can be undeleted, but without its history',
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
        console.error(
          `to bring the data back, without its history, run: quorate tenants undelete ${name} ${id} --replace`,
        );
      return code;
    },
  );
}

export function defineUndelete(tenants: Command): void {
  defineAction(
    tenants
      .command('undelete <name> <id>')
      .description(
        'recover a deleted tenant; <id> is the ID that "tenants delete" printed, which is often the same as the name',
      )
      .option(
        '--replace',
        'replace the tenant that has the name now, and keep it as a deleted tenant; the undeleted tenant loses its history',
      ),
    'quorate tenants undelete acme acme',
    async (connection, name: string, id: string, { replace }: { replace?: true }) => {
      const path = `${tenantPath(name)}/undelete`;
      // The name `default` is never free, so undeleting it is always a replacement.
      const waits = replace || name === defaultTenant;
      if (waits)
        warn(
          'A tenant that is undeleted in place of another loses its history. To read or revert earlier changes, restore one of its backups under another name.',
        );
      const client = { ...adminEndpoint(connection), ...(waits && { waits }) };
      const tenant = await requestJson(client, 'POST', path, { id, replace });
      if (waits) return printSettled(connection, tenant, notOpenYet(name));
      print(connection.isJson, tenant, table([tenant], tenantFields));
      return 0;
    },
  );
}
