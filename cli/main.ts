/** Defines and runs the `quorate` command. The built Worker and build.json are in the same directory. */
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Command } from 'commander';
import type { Compatibility, WorkerCode } from '../self-hosted/node/serving/workerd-config.ts';
import { argumentsAsGiven } from './commands/arguments.ts';
import { trimEnvironment } from './system/environment.ts';
import { useOneLineErrors } from './system/one-line-errors.ts';

/** The content of dist/build.json. */
interface Build {
  readonly version: string;
  readonly compatibility: Compatibility;
}

const fileOf = (name: string) => readFile(join(import.meta.dirname, name), 'utf8');
const readBuild = async () => JSON.parse(await fileOf('build.json')) as Build;

async function worker(): Promise<WorkerCode> {
  const { compatibility } = await readBuild();
  return { script: await fileOf('worker.js'), compatibility };
}

async function defineServer(program: Command): Promise<void> {
  program.commandsGroup('Run the service:');
  (await import('../self-hosted/node/serve.ts')).defineServe(program.command('serve'), { worker });
  program
    .command('bridge')
    .description('run a gRPC proxy for a Quorate service, such as one on Cloudflare')
    // The bridge reads its own options.
    .helpOption(false)
    .allowUnknownOption()
    .allowExcessArguments()
    .action(async (_flags, { args }: Command) =>
      (await import('../etcd/node/bridge/run.ts')).runBridge(args),
    );
}

/** Scripts run the commands for keys and locks in loops, so those do not load the others' code. */
async function defineCommands(program: Command, invoked: string): Promise<void> {
  const { defineKeyCommands, isKeyCommand } = await import('./commands/define-keys.ts');
  if (isKeyCommand(invoked)) defineKeyCommands(program);
  else {
    await defineServer(program);
    const { etcdCommands } = await import('../etcd/node/commands.ts');
    (await import('./commands/define.ts')).defineClient(program, etcdCommands);
  }
  program
    .command('version')
    .description('print the version')
    .action(() => console.log(version));
  // `quorate serve --version` prints the version, too.
  for (const command of program.commands.filter(takesOptions)) {
    command.version(version, '--version');
    command.options.at(-1)?.hideHelp();
  }
}

function takesOptions(command: Command): boolean {
  return command.options.length > 0 || command.name() === 'bridge';
}

// Trims only the client's own settings, because `quorate lock` passes the environment on to a
// command.
trimEnvironment(/^(QUORATE|ETCDCTL|AWS|XDG)_/);
const { version } = await readBuild();
const program = new Command('quorate')
  .description('A strongly consistent key-value store with etcd’s API')
  .version(version, '--version');
useOneLineErrors(program);
// The package quorate-worker lacks worker.js, and the dependencies of these commands.
program.hook('preSubcommand', (_, command) => {
  const isLight = !existsSync(join(import.meta.dirname, 'worker.js'));
  if (isLight && ['serve', 'bridge', 'migrate'].includes(command.name()))
    program.error(
      `${command.name()} needs the full package quorate, but this is quorate-worker. Run npm pack in a clone of Quorate, and install that file in another directory.`,
    );
});
const argv = argumentsAsGiven();
const [, , name = ''] = argv;
if (name !== '--version') await defineCommands(program, name);
await program.parseAsync(argv);
