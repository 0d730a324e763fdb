import { existsSync } from 'node:fs';
import { resolve } from 'node:path';

/** Finds a path of cli/, client/ or src/common/transfer/ in a checkout of any version. Up to 0.9.0, all code was in src/. */
export function sourcePath(checkout: string, path: string): string {
  if (existsSync(resolve(checkout, 'cli'))) return resolve(checkout, path);
  return resolve(checkout, 'src', path.replace(/^cli\/(?=bridge|serving)|^src\/common\//, ''));
}
