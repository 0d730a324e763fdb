/** The client commands of `quorate`, without the build that the whole program needs. */

import { Command } from 'commander';
import { useOneLineErrors } from '../../cli/bridge/one-line-errors.ts';
import { argumentsAsGiven } from '../../cli/commands/arguments.ts';
import { defineClient } from '../../cli/commands/define.ts';
import { etcdCommands } from '../../cli/etcd-commands.ts';

const program = new Command('quorate');
useOneLineErrors(program);
defineClient(program, etcdCommands);
await program.parseAsync(argumentsAsGiven());
