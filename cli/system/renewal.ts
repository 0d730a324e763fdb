/** Picks up renewed TLS files without a restart. As in etcd, each new connection gets the current ones. */
import { statSync } from 'node:fs';
import type { Server } from 'node:tls';

/**
 * Calls `read` now, and returns a function that calls it again if a file has changed. While `read` throws, as it
 * does between the updates of a certificate and its key, the function returns the previous result. `verb`
 * begins the log line about a change.
 */
export function renewable<T>(
  paths: readonly (string | undefined)[],
  read: () => T,
  verb = 'Reloaded',
): () => T {
  const files = paths.filter((path) => path !== undefined);
  let version = files.map(versionOf).join();
  let current = read();
  let lastProblem = '';
  return () => {
    const newest = files.map(versionOf).join();
    if (newest === version) return current;
    try {
      current = read();
      version = newest;
      lastProblem = '';
      console.log(`${verb} ${files.join(', ')}`);
    } catch (error) {
      const { message } = error as Error;
      if (message !== lastProblem) console.error(`Keeping the previous certificates: ${message}`);
      lastProblem = message;
    }
    return current;
  };
}

/** Follows symbolic links, which is how Kubernetes updates a secret. A pipe can be read only once. */
function versionOf(path: string): string {
  try {
    const stats = statSync(path, { bigint: true });
    return stats.isFile() ? `${stats.ino} ${stats.size} ${stats.mtimeNs} ${stats.ctimeNs}` : '';
  } catch {
    return '';
  }
}

/**
 * Calls `apply` before the handshake of the first connection after a renewal. `first` is the value
 * in use now.
 */
export function renewOnConnection<T>(
  first: T,
  current: () => T,
  server: Server,
  apply: (renewed: T) => void,
): void {
  let used = first;
  server.prependListener('connection', () => {
    const newest = current();
    if (newest === used) return;
    used = newest;
    try {
      apply(newest);
    } catch (error) {
      // OpenSSL has rules of its own, such as a minimum key size.
      console.error(`Keeping the previous certificates: ${(error as Error).message}`);
    }
  });
}
