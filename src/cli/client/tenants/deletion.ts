/** The commands of `quorate tenants` that delete a tenant, or undo that. */
import type { Command } from 'commander';
import { defaultTenant } from '../../../api/member.ts';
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
      .option('--purge', 'erase the data immediately and permanently'),
    'quorate tenants delete acme',
    async (connection, name: string, { purge }: { purge?: true }) => {
      const path = `${tenantPath(name)}${purge ? '?purge=1' : ''}`;
      const tenant = await requestJson(adminEndpoint(connection), 'DELETE', path);
      if (!purge) print(connection.isJson, tenant, table([tenant], ['id', 'purge_at']));
    },
  );
}

export function defineEmpty(tenants: Command): void {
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
