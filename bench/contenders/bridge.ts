/**
 * Starts the contender "bridge": etcd/node/bridge/main.ts (`npm run bridge`) in its own process, in front
 * of the Quorate that is also measured through JSON. The bridge stores no keys.
 */
import { sourcePath } from '../../scripts/source-path.ts';
import { Child } from '../support/children.ts';
import type { Contender } from './contender.ts';

const startTimeoutMs = 20_000;

export async function startBridge(quorate: Contender, checkout: string): Promise<Contender> {
  const script = sourcePath(checkout, 'etcd/node/bridge/main.ts');
  const child = new Child('bridge', process.execPath, [
    script,
    ...['--target', quorate.url, '--listen', '127.0.0.1:0'],
  ]);
  const url = await child.until('URL', startTimeoutMs, () => {
    return /http:\/\/[^\s"/]+/.exec(child.output)?.[0] ?? null;
  });
  return {
    name: 'bridge',
    description: 'native gRPC for quorate, one Node process, as `npm run bridge` runs it',
    url,
    pids: [...quorate.pids, child.pid],
    stop: () => child.stop(),
  };
}
