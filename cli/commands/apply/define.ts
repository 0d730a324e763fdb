/** The commands for tenant files. Their code loads on demand, so other commands start no slower. */
import type { Command } from 'commander';
import { flagsOf } from '../connection.ts';
import { integer, warn } from '../flags.ts';
import { defineAction } from '../run.ts';
import type { ApplyFlags } from './apply.ts';

export function defineApply(program: Command): void {
  defineAction(
    program
      .command('apply <file>')
      .description('create and update tenants to match a YAML or JSON file (- for stdin)')
      .option('--dry-run', 'print the plan, but change nothing')
      .option('--check', 'like --dry-run, but exit with 1 if the plan has any changes')
      .option('--prune', 'also delete the tenants that the file does not list')
      .option(
        '--max-deletes <number>',
        'change nothing if --prune would delete more tenants than this',
        integer,
        5,
      )
      .option(
        '--ignore-deleted',
        'create an empty tenant even if a deleted tenant of that name can still be undeleted',
      ),
    'quorate apply tenants.yaml --prune --dry-run',
    async (connection, file: string, flags: ApplyFlags, command: Command) => {
      if (flagsOf(command).tenant !== undefined)
        throw new Error('--tenant cannot limit quorate apply to one tenant; omit the flag');
      if (!flags.prune && command.getOptionValueSource('maxDeletes') === 'cli')
        warn('--max-deletes is ignored without --prune');
      return (await import('./apply.ts')).apply(connection, file, flags);
    },
  );
}

export function defineExport(tenants: Command): void {
  defineAction(
    tenants
      .command('export')
      .description('print the settings of all tenants except implicit ones, for quorate apply'),
    'quorate tenants export > tenants.yaml',
    async (connection) => (await import('./export.ts')).exportTenants(connection),
  );
}
