/**
 * Quorate as a black box: the built Worker on plain workerd, as `npm run serve` runs it, on a free
 * port and with its own data directory.
 *
 * The caller must stop the server, which `withServer` does automatically.
 */

import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { backupSettings } from '../../cli/system/backup-settings.ts';
import { buildWorker } from '../../scripts/build-worker.ts';
import type { NodeSettings, WorkerCode } from '../../self-hosted/node/serving/workerd-config.ts';
import {
  type Service,
  type ServiceSettings,
  startService,
} from '../../self-hosted/node/serving/workerd-process.ts';
import { telemetryIn } from '../../self-hosted/node/telemetry.ts';
import { freePort } from './free-port.ts';
import { checkTimers } from './stopped-timers.ts';

export interface ServerOptions {
  /** The default is a free port, which is kept across restarts. */
  readonly port?: number;
  /** Default: a fresh directory that is removed by `stop`. A directory that is given is kept. */
  readonly dataDir?: string;
  /** The default is 3, or for a node the default of `quorate serve`. */
  readonly members?: 1 | 3 | 5;
  readonly chaos?: boolean;
  /**
   * Monitors the disk as `quorate serve` does. The Worker then has the socket
   * `run/sockets/disk.sock`.
   */
  readonly watchesDisk?: boolean;
  /**
   * The variables that `npm run serve` would read from the environment, such as EVICT_IDLE and
   * API_TOKEN.
   */
  readonly env?: Readonly<Record<string, string>>;
  /** Runs the server as a node of a cluster (nodes.ts). */
  readonly node?: NodeSettings;
  /** Supplies the Worker's code at each start. The default is `buildWorker`. */
  readonly worker?: () => Promise<WorkerCode>;
}

export interface Server {
  readonly url: string;
  readonly dataDir: string;
  /** The process ID of workerd, which changes with each restart. */
  readonly pid: number;
  /** Returns workerd's output so far. */
  log(): string;
  stop(): Promise<void>;
  /** Sends SIGKILL to workerd, and keeps the data for `restart`. */
  kill9(): Promise<void>;
  /** Sends SIGTERM to workerd alone, as systemd does, and does not wait for its exit. */
  terminate(): void;
  /** Stops the server if it is running, and starts it on the same port and data. */
  restart(): Promise<void>;
}

/** Runs a server until `use` has finished, and prints its log if `use` throws. */
export async function withServer<Result>(
  options: ServerOptions,
  use: (server: Server) => Promise<Result>,
): Promise<Result> {
  const server = await startServer(options);
  try {
    return await use(server);
  } catch (error) {
    console.error(`The log of the server:\n${server.log().slice(-4_000)}`);
    throw error;
  } finally {
    await server.stop();
  }
}

export async function startServer(options: ServerOptions = {}): Promise<Server> {
  const dataDir = options.dataDir ?? mkdtempSync(join(tmpdir(), 'quorate-'));
  const logFile = join(dataDir, 'workerd.log');
  const env = options.env ?? {};
  const launch = async (port: number): Promise<Service> => {
    const settings: ServiceSettings = {
      host: '127.0.0.1',
      port,
      dataDirectory: dataDir,
      members: options.members ?? (options.node ? null : 3),
      variables: { ...env },
      chaos: options.chaos ?? false,
      watchesDisk: options.watchesDisk ?? false,
      openDefault: env.OPEN_DEFAULT === undefined ? !env.API_TOKEN : env.OPEN_DEFAULT === 'true',
      evictIdle: env.EVICT_IDLE === 'true',
      apiToken: env.API_TOKEN,
      backups: backupSettings(env),
      telemetry: telemetryIn(env),
      log: { file: logFile },
      ...(options.node && { node: options.node }),
    };
    return startService(settings, await (options.worker ?? buildWorker)());
  };
  // workerd may not have been started at all.
  const log = () => (existsSync(logFile) ? readFileSync(logFile, 'utf8') : '');
  /** Where the running workerd's log starts, or null once it is shutting down. An earlier server may have used the directory. */
  let launchedAt: number | null = log().length;
  let servingLog = '';
  let service: Service;
  try {
    service = await launch(options.port ?? (await freePort()));
  } catch (cause) {
    throw new Error(`the server did not start; its log:\n${log()}`, { cause });
  }
  const { port } = service;
  const endServing = () => {
    if (launchedAt !== null) servingLog += log().slice(launchedAt);
    launchedAt = null;
  };
  const stop = async () => {
    endServing();
    await service.stop();
    // The reporter fails the run for those that no test has declared.
    for (const line of log().match(/uncaught exception; .*/g) ?? [])
      process.stderr.write(`${line}\n`);
    if (options.dataDir === undefined) rmSync(dataDir, { recursive: true, force: true });
    checkTimers(servingLog);
  };
  return {
    url: service.url,
    dataDir,
    get pid() {
      return service.pid;
    },
    log,
    stop,
    kill9: () => service.kill9(),
    terminate() {
      endServing();
      process.kill(service.pid, 'SIGTERM');
    },
    async restart() {
      endServing();
      await service.stop();
      launchedAt = log().length;
      service = await launch(port);
    },
  };
}
