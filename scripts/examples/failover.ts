/** `npm run example:failover` runs examples/failover on three temporary nodes. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { stopRequest } from '../../cli/system/stop-request.ts';
import { createNodes } from './nodes.ts';
import './source-client.ts';

// A static import would be resolved before that hook is registered.
const { showFailover } = await import('../../examples/failover/main.ts');

if (process.platform === 'win32') throw new Error('On Windows, run this example under WSL.');

const stopRequested = stopRequest('example:failover');
const directory = mkdtempSync(join(tmpdir(), 'failover-'));
const nodes = await createNodes(directory);

try {
  process.exitCode = await Promise.race([
    showFailover(nodes).then(() => 0),
    stopRequested.then(() => 130),
  ]);
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
}
await Promise.all(nodes.map((node) => node.kill()));
rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
console.log('Stopped the nodes and deleted their data.');
process.exit();
