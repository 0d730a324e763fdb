/** The tables of commands and flags, with the text of `--help`. */

import { type Argument, Command } from 'commander';
import { defineClient } from '../../cli/commands/define.ts';
import { etcdCommands } from '../../etcd/node/commands.ts';
import { ignoredFlags } from '../../self-hosted/node/etcd-flags.ts';
import { defineServe } from '../../self-hosted/node/serve.ts';
import { code, prose, table } from './markdown.ts';

const client = new Command('quorate');
defineClient(client, etcdCommands);

export function commandTable(): string {
  const rows = client.commands.map((command) => [
    code([command.name(), ...command.registeredArguments.map(placeholder)].join(' ')),
    prose(command.description()),
  ]);
  return table(['Command', 'Description'], rows);
}

function placeholder(argument: Argument): string {
  const name = argument.name().toUpperCase();
  return argument.required ? name : `[${name}]`;
}

/** Without a command, lists the flags that all commands share. With one, lists only its own. */
export function flagTable(...path: string[]): string {
  const command = path.reduce((parent, name) => {
    const found = parent.commands.find((child) => child.name() === name);
    if (!found) throw new Error(`There is no command "quorate ${path.join(' ')}"`);
    return found;
  }, client);
  const shared = command === client ? [] : client.options.map(({ long }) => long);
  const rows = command.options
    .filter(({ hidden, long }) => !hidden && !shared.includes(long))
    .map(({ long = '', description }) => [code(long), prose(description)]);
  return table(['Flag', 'Description'], rows);
}

/** `kind` is `supported` or `ignored`. */
export function serveFlagList(kind: string): string {
  const serve = new Command();
  defineServe(serve, { worker: () => Promise.reject() });
  const ignored: readonly string[] = ignoredFlags;
  return serve.options
    .map(({ long = '' }) => long)
    .filter((flag) => ignored.includes(flag) === (kind === 'ignored'))
    .sort()
    .map(code)
    .join(',\n');
}
