import { existsSync } from 'node:fs';
import { resolve } from 'node:path';

/** Finds a file of etcd/node or self-hosted/node in another checkout. Version 0.13.0 has both in cli/. */
export function sourcePath(checkout: string, path: string): string {
  const current = resolve(checkout, path);
  return existsSync(current) ? current : resolve(checkout, path.replace(/^[\w-]+\/node\//, 'cli/'));
}
