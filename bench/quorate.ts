/**
 * Starts the contender "quorate" the way an operator does, with scripts/serve.ts (`npm run serve`):
 * the built Worker on plain workerd, a group of three for the default tenant, data on disk.
 */
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../test/support/free-port.ts';
import { Child, processTree, repoRoot } from './children.ts';
import { ContenderMissing, type Service } from './contender.ts';

const memberCount = 3;
const startTimeoutMs = 60_000;

export interface Quorate extends Service {
  /** Where its objects keep their files. */
  readonly dataDirectory: string;
}

/** `variables`: as `npm run serve` takes them. `checkout`: whose code runs. */
export async function startQuorate(
  directory: string,
  variables: Record<string, string> = {},
  checkout = repoRoot,
): Promise<Quorate> {
  const script = join(checkout, 'scripts', 'serve.ts');
  if (!existsSync(script)) throw new ContenderMissing(`${script} is not there`);
  const dataDirectory = join(directory, 'data');
  mkdirSync(dataDirectory, { recursive: true });
  const port = await freePort();
  // HTTP only, so that no request passes through the gRPC bridge. Older checkouts read PORT.
  const args = [script, '--listen-client-http-urls', `http://127.0.0.1:${port}`];
  const child = new Child('quorate', process.execPath, args, {
    PORT: String(port),
    HOST: '127.0.0.1',
    DATA_DIR: dataDirectory,
    MEMBERS: String(memberCount),
    // An object that is loaded anew counts from 0, and the ledger reads those counts.
    EVICT_IDLE: 'false',
    ...variables,
  });
  const url = await child.until('URL', startTimeoutMs, () => {
    return /http:\/\/[^\s"/]+/.exec(child.output)?.[0] ?? null;
  });
  return {
    name: 'quorate',
    description: `a group of ${memberCount} in one workerd process, as \`npm run serve\` runs it`,
    url,
    // Not the script itself: it only waits.
    pids: processTree(child.pid).slice(1),
    preloadBatch: 100,
    dataDirectory,
    stop: () => child.stop(),
  };
}
