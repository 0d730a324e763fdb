/** Files in etcd's data directories, which a user who is migrating may pass by mistake. */
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { hasBeenUsed } from './data-lock.ts';

const etcdPaths = [join('member', 'snap'), join('snap', 'db')];

/** Throws if the path is a file or one of etcd's data directories. */
export function refuseForeignData(dataDirectory: string): void {
  const found = statSync(dataDirectory, { throwIfNoEntry: false });
  if (!found || hasBeenUsed(dataDirectory)) return;
  if (!found.isDirectory())
    throw new Error(
      `The data directory ${dataDirectory} is a file; to load a snapshot, use quorate restore`,
    );
  if (etcdPaths.some((name) => existsSync(join(dataDirectory, name))))
    throw new Error(
      `${dataDirectory} contains etcd data, which Quorate cannot read; use an empty directory, and import the data with quorate restore or quorate migrate`,
    );
}
