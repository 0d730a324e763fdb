/** Defines the client commands, which work with a service wherever it runs. */

import type { Command } from 'commander';
import { defineMigrate } from '../migrate/define.ts';
import { defineApply } from './apply/define.ts';
import { defineCheck } from './check.ts';
import { defineCompletion } from './completion.ts';
import { withConnection } from './connection.ts';
import { defineHistory } from './history.ts';
import { defineKeys } from './keys.ts';
import { defineLocks } from './locks.ts';
import { defineLogin } from './login.ts';
import { exitOnOutputError } from './output.ts';
import { defineRegistry } from './registry.ts';
import { exitHelp } from './run.ts';
import { defineService } from './service.ts';
import { defineJobs, defineTenants } from './tenants.ts';
import { defineTransfer } from './transfer/define.ts';

/** The examples use `npx`, so that they work wherever the package is installed. */
const firstSteps = `npx quorate serve                start the service, with its data in this directory (keep it running)
npx quorate put greeting hello   write a key
npx quorate get greeting         read the key
http://127.0.0.1:2379/console/   browse the keys in the web console
npx quorate --help               list all commands
`;

export function defineClient(program: Command): void {
  process.stdout.on('error', exitOnOutputError);
  // commander would exit with 1, which means "not found" here. Subcommands inherit this override.
  program.exitOverride(({ exitCode }) => process.exit(exitCode === 0 ? 0 : 2));
  // `bridge` has its own --tenant, so options after a command belong to that command.
  withConnection(program.enablePositionalOptions()).hook('preAction', refuseUnsupportedFlags);
  defineKeys(program.commandsGroup('Keys:'));
  defineHistory(program);
  defineTransfer(program);
  defineLocks(program.commandsGroup('Locks:'));
  defineService(program.commandsGroup('Administration:'));
  defineMigrate(program);
  defineTenants(program);
  defineApply(program);
  defineJobs(program);
  defineRegistry(program);
  defineCheck(program);
  defineLogin(program.commandsGroup('Setup:').helpCommand(true));
  defineCompletion(program);
  program.addHelpText('after', ({ error }) => (error ? '' : exitHelp));
  const help = program.helpInformation.bind(program);
  // commander treats a missing command as an error.
  program.helpInformation = (context) => (context?.error ? firstSteps : help(context));
}

/** `quorate --tenant acme serve` must fail rather than ignore the tenant. */
function refuseUnsupportedFlags(program: Command, command: Command): void {
  const known = new Set(command.options.map((option) => option.attributeName()));
  for (const option of program.options) {
    const name = option.attributeName();
    if (program.getOptionValue(name) !== undefined && !known.has(name))
      command.error(`error: ${command.name()} does not accept ${option.long}`);
  }
}
