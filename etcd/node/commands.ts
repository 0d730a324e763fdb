/** What `quorate` adds to its client commands for etcd. */
import type { EtcdCommands } from '../../cli/commands/define.ts';
import { defineMigrate } from './migrate/define.ts';
import { etcdFiles } from './snapshot-files.ts';

export const etcdCommands: EtcdCommands = { defineMigrate, files: etcdFiles };
