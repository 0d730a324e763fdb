import type { Command } from 'commander';
import { prefixedVariables, trimEnvironment } from '../../cli/system/environment.ts';
import { surviveLostLog } from '../../cli/system/lost-log.ts';
import { useOneLineErrors } from '../../cli/system/one-line-errors.ts';
import { stopRequest, wasStopRequested } from '../../cli/system/stop-request.ts';
import { defineClusterFlags } from './cluster-flags.ts';
import { defineEtcdFlags, effectiveFlags } from './etcd-flags.ts';
import { useLogFormat } from './log-format.ts';
import { exampleUrl, type Flags, planServer } from './serve/plan.ts';
import { startServer } from './serve/start.ts';
import { supervise } from './serve/supervise.ts';
import type { WorkerCode } from './serving/workerd-config.ts';
import type { ServiceSettings } from './serving/workerd-process.ts';
import { variablesHelp } from './settings.ts';
import { explainUnknownFlag } from './unsupported-flags.ts';

interface Defaults {
  readonly worker: () => Promise<WorkerCode>;
  /**
   * For `npm run serve`: once either URL flag is given,
   * gRPC is served only at --listen-client-urls, and HOST and PORT are the default HTTP-only URL.
   */
  readonly keepsHttpOnlyUrl?: boolean;
}

export function defineServe(command: Command, { worker, keepsHttpOnlyUrl }: Defaults): void {
  const [client, http] = keepsHttpOnlyUrl
    ? [
        `${exampleUrl}, unless --listen-client-http-urls is given`,
        'a free port, or PORT if you set --listen-client-urls and PORT is free',
      ]
    : [exampleUrl, 'a free port'];
  defineClusterFlags(command)
    .description('run Quorate on this machine, standalone or as a node of a cluster')
    .option(
      '--listen-client-urls <urls>',
      `comma-separated URLs to serve gRPC and HTTP on (default: ${client})`,
    )
    .option(
      '--listen-client-http-urls <url>',
      `URL to serve only HTTP on, without a relay (default: ${http})`,
    )
    .option('--cert-file <file>', 'TLS certificate for https client URLs')
    .option('--key-file <file>', 'private key of --cert-file')
    .option(
      '--trusted-ca-file <file>',
      'require clients to present a certificate signed by this CA',
    )
    .option(
      '--client-cert-auth [on]',
      'authenticate each gRPC client as the user in its certificate’s common name',
    )
    .option(
      '--client-cert-tenant [on]',
      'give each client access only to the tenant in its certificate’s OU',
    )
    .option('--data-dir <directory>', 'directory to store data in (overrides DATA_DIR)')
    .addHelpText('after', variablesHelp)
    .action(async () => {
      trimEnvironment();
      surviveLostLog();
      try {
        // workerd inherits the secrets by their short names.
        Object.assign(process.env, prefixedVariables(process.env));
        const { flags, warnings } = effectiveFlags(command, process.env);
        const all: Flags = flags;
        const log = useLogFormat(all.logFormat);
        for (const warning of warnings) console.warn(warning);
        const hasUrl = (all.listenClientUrls ?? all.listenClientHttpUrls) !== undefined;
        const speaksGrpc = !(keepsHttpOnlyUrl && hasUrl);
        process.exit(await serve(all, worker, speaksGrpc, log));
      } catch (error) {
        console.error(error instanceof Error ? error.message : error);
        process.exit(1);
      }
    });
  defineEtcdFlags(command);
  useOneLineErrors(command, (message) => explainUnknownFlag(message, command.args));
}

async function serve(
  flags: Flags,
  worker: () => Promise<WorkerCode>,
  speaksGrpc: boolean,
  log: ServiceSettings['log'],
): Promise<number> {
  if (process.platform === 'win32') {
    throw new Error(
      'The standalone server does not run on Windows, because it needs Unix sockets. ' +
        'Run it in WSL (https://learn.microsoft.com/windows/wsl/install), or use npm start in a clone for development',
    );
  }
  const stopRequested = stopRequest('serve', 'npx');
  const plan = planServer(flags, speaksGrpc);
  const started = await startServer(plan, worker, log, stopRequested).catch(async (error) => {
    if (await wasStopRequested(stopRequested)) return null;
    throw error;
  });
  return started ? supervise(plan, started, stopRequested) : 0;
}
