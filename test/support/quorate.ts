/** The client commands of `quorate`, without the build that the whole program needs. */

import { Command } from 'commander';
import { argumentsAsGiven } from '../../cli/commands/arguments.ts';
import { defineClient } from '../../cli/commands/define.ts';
import { useOneLineErrors } from '../../cli/system/one-line-errors.ts';
import { etcdCommands } from '../../etcd/node/commands.ts';

const program = new Command('quorate');
useOneLineErrors(program);
defineClient(program, etcdCommands);
await program.parseAsync(argumentsAsGiven());
