/** Implements `quorate bridge`, which runs a bridge until a signal stops it. */
import { trimEnvironment } from '../../../cli/system/environment.ts';
import { surviveLostLog } from '../../../cli/system/lost-log.ts';
import { stopRequest } from '../../../cli/system/stop-request.ts';
import { limitYoungGeneration } from '../../../cli/system/young-generation.ts';
import { startBridge } from './bridge.ts';
import { CannotListen } from './listener/address.ts';
import { BadOptions, readOptions, usage } from './options.ts';

/**
 * Exits the process. On SIGTERM and SIGINT, it exits with status 0 after the calls in progress have
 * ended.
 */
export async function runBridge(args: readonly string[]): Promise<never> {
  trimEnvironment();
  try {
    const options = readOptions(args, process.env);
    if (options === 'help') {
      console.log(usage);
      process.exit(0);
    }
    if (options.tls?.clientCertTenant && options.target.token === null)
      throw new BadOptions(
        "--client-cert-tenant requires the service's QUORATE_API_TOKEN; set QUORATE_TOKEN or pass --token",
      );
    surviveLostLog();
    if (options.tls?.clientCertAuth && options.target.token === null)
      console.error(
        'quorate bridge: warning: --client-cert-auth identifies no user without --token, because the service accepts user names only from a bridge that has its QUORATE_API_TOKEN',
      );
    const stopRequested = stopRequest('bridge', 'npx');
    limitYoungGeneration();
    const bridge = await startBridge(options);
    for (const url of bridge.urls) console.log(`quorate bridge is listening on ${url}`);
    if (bridge.metricsPort !== null)
      console.log(`quorate bridge serves /metrics and /health on port ${bridge.metricsPort}`);
    await stopRequested;
    await bridge.stop();
    process.exit(0);
  } catch (error) {
    console.error(describeError(error));
    process.exit(1);
  }
}

function describeError(error: unknown): unknown {
  if (error instanceof BadOptions) return `${error.message}\n\n${usage}`;
  return error instanceof CannotListen ? `quorate bridge: ${error.message}` : error;
}
