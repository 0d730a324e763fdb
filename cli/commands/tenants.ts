/** `quorate tenants`: the commands for a deployment's operator. */

import type { Command } from 'commander';
import { defineExport } from './apply/define.ts';
import { flagsOf, withConnection } from './connection.ts';
import { print, table } from './output.ts';
import { listAll } from './requests.ts';
import { defineAction } from './run.ts';

import { defineBackup, defineBackups, defineRestore } from './tenants/backups.ts';
import { defineDelete, defineEmpty, defineErase, defineUndelete } from './tenants/deletion.ts';
import { defineGet, defineList, defineUsage } from './tenants/reports.ts';
import {
  defineClone,
  defineCreate,
  defineResume,
  defineSuspend,
  defineUpdate,
} from './tenants/settings.ts';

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
    .description(
      "manage tenants (requires the deployment's QUORATE_API_TOKEN or an operator token)",
    );
  // Whoever passes --tenant expects that the command exports or changes only that tenant.
  withConnection(tenants).hook('preAction', (_tenants, command) => {
    const { tenant } = flagsOf(command);
    const takesTenant = ['name', 'id'].includes(command.registeredArguments[0]?.name() ?? '');
    if (tenant !== undefined && !(takesTenant && tenant === command.args[0]))
      command.error(
        `error: --tenant cannot limit quorate tenants ${command.name()} to one tenant; omit the flag`,
      );
  });
  defineList(tenants);
  defineExport(tenants);
  defineBackup(tenants);
  defineUsage(tenants);
  defineBackups(tenants);
  defineRestore(tenants);
  defineGet(tenants);
  defineCreate(tenants);
  defineClone(tenants);
  defineUpdate(tenants);
  defineSuspend(tenants);
  defineResume(tenants);
  defineDelete(tenants);
  defineErase(tenants);
  defineEmpty(tenants);
  defineUndelete(tenants);
}
