/** Only the owner gets access, because the databases hold all values and the password hashes. */
import { chmodSync, existsSync, mkdirSync, rmSync, statSync } from 'node:fs';

const ownerOnlyMode = 0o700;

/**
 * Creates a directory that only this user may enter. An existing directory keeps its permissions.
 */
export function createDirectory(path: string): void {
  mkdirSync(path, { recursive: true, mode: ownerOnlyMode });
}

/**
 * For directories that only Quorate uses. Restricts access to this user, even if the directory
 * exists already. Another user's directory is left unchanged, because Kubernetes, for
 * example, shares a volume through its group.
 */
export function ensurePrivateDirectory(path: string): void {
  createDirectory(path);
  if (isOwn(path)) chmodSync(path, ownerOnlyMode);
}

/**
 * For a directory that holds nothing worth keeping and must be private. Recreates it if another
 * user owns it.
 */
export function claimPrivateDirectory(path: string): void {
  if (existsSync(path) && !isOwn(path)) rmSync(path, { recursive: true });
  ensurePrivateDirectory(path);
}

function isOwn(path: string): boolean {
  const user = process.geteuid?.() ?? 0;
  return user === 0 || statSync(path).uid === user;
}
