/** Defines the client commands, which work with a service wherever it runs. */

import type { Command } from 'commander';
import { defineApply } from './apply/define.ts';
import { defineCheck } from './check.ts';
import { defineCompletion } from './completion.ts';
import { defineKeyCommands } from './define-keys.ts';
import { defineLogin } from './login.ts';
import { defineNodes } from './nodes.ts';
import { defineRegistry } from './registry.ts';
import { defineScheduled } from './scheduled.ts';
import { defineService } from './service.ts';
import type { EtcdFiles } from './snapshots/etcd-files.ts';
import { defineJobs, defineTenants } from './tenants.ts';

/** The parts of the commands that work with etcd itself. */
export interface EtcdCommands {
  defineMigrate(program: Command): void;
  readonly files: EtcdFiles;
}

export function defineClient(program: Command, etcd: EtcdCommands): void {
  defineKeyCommands(program);
  defineService(program.commandsGroup('Administration:'), etcd.files);
  defineScheduled(program);
  etcd.defineMigrate(program);
  defineTenants(program);
  defineApply(program);
  defineJobs(program);
  defineRegistry(program);
  defineNodes(program);
  defineCheck(program);
  defineLogin(program.commandsGroup('Setup:').helpCommand(true));
  defineCompletion(program);
}
