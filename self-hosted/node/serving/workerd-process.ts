/**
 * Runs one workerd on one data directory: locks the directory, starts the process, waits until it
 * responds, and stops it.
 *
 * `url` responds by the time `startService` returns. workerd never outlives the process that
 * started it, even if that is killed with SIGKILL (see `spawnGuard`).
 */

import type { ChildProcess } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { type IncomingMessage, request } from 'node:http';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { workerdHost } from '../../../cli/system/any-address.ts';
import type { Certificates } from '../../../cli/system/certificates.ts';
import { withoutTelemetry } from '../../../cli/system/environment.ts';
import { bracketed } from '../../../cli/system/host.ts';
import type { FrameDoor } from '../../../etcd/node/bridge/common/local-server.ts';
import { measurePath } from '../../common/disk.ts';
import { processMetricsPath } from '../../common/local-members.ts';
import { rotationPath } from '../../common/nodes.ts';
import { checkDatabases } from './check-databases.ts';
import { assertNotRemoved, notesIn, readCluster, withSavedNodeList } from './cluster-file.ts';
import { lockData } from './data-lock.ts';
import { serveFileRequest } from './database-files.ts';
import { defragmentDatabases } from './defragment.ts';
import { DiskWatch } from './disk-space.ts';
import { refuseUsedPorts } from './free-port.ts';
import { spawnGuard, spawnIgnoringHangUp } from './guard.ts';
import { countedWorkerd, filesMaxOf, OpenFiles } from './open-files.ts';
import {
  claimPrivateDirectory,
  createDirectory,
  ensurePrivateDirectory,
} from './private-directory.ts';
import type { RotationState } from './rotation.ts';
import { serveUptime } from './serving-time.ts';
import { prepareStopNotice } from './stop-notice.ts';
import {
  clientKeyName,
  headersName,
  type NodeSettings,
  peerKeyName,
  type WorkerCode,
  type WorkerSettings,
  workerdConfig,
} from './workerd-config.ts';

/** This uses `require`, because loaders disagree on how to `import` this CommonJS package. */
const require = createRequire(import.meta.url);
/** A function, because the package quorate-worker loads this module without having workerd. */
export const workerdPath = (): string => require('workerd').default;
const startTimeoutMs = 30_000;
const readyPollMs = 10;
/** On SIGTERM, workerd waits for open connections. After this time, it is killed. */
const stopGraceMs = 3_000;

export interface ServiceSettings
  extends Omit<
    WorkerSettings,
    | 'objectsDirectory'
    | 'notesDirectory'
    | 'hasApiToken'
    | 'directoryId'
    | 'bridgeSocket'
    | 'timeSocket'
    | 'diskSocket'
  > {
  /** Measures the free space and the open files, and reports them to the Worker, which must be of this version. */
  readonly watchesDisk?: boolean;
  readonly dataDirectory: string;
  /** The files whose expiry the node's metrics report, by the name of their flag. */
  readonly certificateFiles?: Readonly<Record<string, string | undefined>>;
  /** The client certificates that this process uses. They differ from the files if a reload has failed. */
  readonly currentCertificates?: () => Certificates | null;
  /** The Worker passes this on to the other nodes. */
  readonly rotationState?: RotationState;
  /** This process calls the service over a private socket, for a bridge or for metrics. */
  readonly hasBridge?: boolean;
  readonly apiToken: string | undefined;
  /**
   * Runs workerd in its own process group, so that Ctrl-C in a terminal reaches only its parent.
   */
  readonly ownGroup?: boolean;
  /** Where workerd's own output goes: the terminal, a file, or a function that takes each line. */
  readonly log:
    | 'inherit'
    | { readonly file: string }
    | ((line: string, stream: 'stdout' | 'stderr') => void);
}

export interface Exit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export interface Service {
  readonly url: string;
  /** The socket that the bridge connects to, or null if it uses the URL. */
  readonly bridgeSocket: string | null;
  /** Admits the connections to that socket. */
  readonly files: OpenFiles;
  /** Null without `watchesDisk`. */
  frameDoor(): FrameDoor | null;
  readonly port: number;
  /** workerd's process ID. */
  readonly pid: number;
  /** Resolves when workerd has exited for any reason, and the data directory is unlocked. */
  readonly ended: Promise<Exit>;
  stop(graceMs?: number): Promise<void>;
  kill9(): Promise<void>;
}

/** `replaced` is a stopped service of this process, whose bridge socket the new one takes over. */
export async function startService(
  given: ServiceSettings,
  worker: WorkerCode,
  replaced?: Service,
): Promise<Service> {
  const dataDirectory = resolve(given.dataDirectory);
  const settings = given.node
    ? { ...given, node: withCurrentCluster(given.node, dataDirectory) }
    : given;
  // As a standalone server, it would create groups in slots that other nodes host.
  if (!settings.node && readCluster(dataDirectory))
    throw new Error(`${dataDirectory} belongs to a cluster node; start it with --initial-cluster`);
  const lock = await lockData(dataDirectory);
  // Over TCP, each of workerd's WebSocket messages waits for the previous one to be acknowledged.
  // And where clients must present a certificate, the only other entry point may be a socket that
  // is private to this user.
  const needsSocket = settings.hasBridge || settings.tls || settings.node?.tls;
  const bridgeSocket = needsSocket
    ? newSocketPath(dataDirectory, 'http', replaced?.bridgeSocket)
    : null;
  const timeSocket = newSocketPath(dataDirectory, 'time');
  const diskSocket = settings.watchesDisk ? newSocketPath(dataDirectory, 'disk') : null;
  const log = (line: string) => logLine(settings.log, line);
  const disk = diskSocket === null ? null : new DiskWatch(dataDirectory, diskSocket, log);
  const serveWorker = async (path: string) => {
    if (path === processMetricsPath) {
      // Loaded here, because the metrics library loads slowly and most commands do not need it.
      const { processMetrics } = await import('./process-metrics.ts');
      const { certificateFiles = {}, currentCertificates, tls, node } = settings;
      const loaded = { client: tls ?? currentCertificates?.() ?? null, peer: node?.tls ?? null };
      return processMetrics({
        workerdPid: child.pid ?? 0,
        dataDirectory,
        certificateFiles,
        loaded,
      });
    }
    if (path === rotationPath) return JSON.stringify(settings.rotationState ?? {});
    if (path !== measurePath) return serveFileRequest(dataDirectory, path);
    await disk?.check();
    return '';
  };
  let hasLostFiles: boolean;
  let child: ChildProcess;
  let closeUptimeServer = () => {};
  try {
    // workerd would report a port conflict with a stack trace.
    const { node, isForBridge = false } = settings;
    const peerPorts = node ? [{ ...node, advice: 'other nodes need this address' }] : [];
    await refuseUsedPorts([...(isForBridge ? [] : [settings]), ...peerPorts]);
    ({ hasLostFiles } = checkDatabases(dataDirectory, !node, log));
    // This can take minutes, so it waits for a restart by the operator.
    if (!replaced) defragmentDatabases(dataDirectory, log);
    closeUptimeServer = await serveUptime(timeSocket, serveWorker);
    child = await spawnWorkerd(settings, worker, dataDirectory, {
      bridgeSocket,
      timeSocket,
      diskSocket,
    });
  } catch (error) {
    closeUptimeServer();
    removeKeys(dataDirectory);
    lock.release();
    throw error;
  }
  const pid = child.pid;
  if (pid === undefined) throw new Error(`Cannot run ${workerdPath()}`);
  const dismissGuard = spawnGuard(pid);
  const ended = once(child, 'exit').then(([code, signal]): Exit => {
    dismissGuard();
    closeUptimeServer();
    for (const path of [bridgeSocket, timeSocket, diskSocket])
      if (path) removeTemporarySocket(path, dataDirectory);
    lock.release();
    return { code, signal };
  });
  const kill9 = async () => {
    child.kill('SIGKILL');
    await ended;
  };
  try {
    lock.noteProcess(pid);
    const socket = settings.isForBridge ? 'bridge' : 'http';
    const port = await Promise.race([listeningPort(child, socket), rejectOnExit(ended)]);
    const scheme = settings.tls ? 'https' : 'http';
    const url = `${scheme}://${bracketed(reachableHost(settings.host))}:${port}`;
    await Promise.race([untilResponding(url, bridgeSocket), rejectOnExit(ended)]);
    await disk?.start(ended, hasLostFiles);
    const files = replaced?.files ?? new OpenFiles(filesMaxOf(pid), log);
    if (diskSocket)
      await files.watch(
        countedWorkerd(
          pid,
          bridgeSocket ?? '',
          diskSocket,
          settings.evictIdle || Boolean(settings.chaos),
        ),
        ended,
      );
    const announceStop = settings.node && diskSocket ? prepareStopNotice(diskSocket, ended) : null;
    const stopping = new AbortController();
    const frameDoor = diskSocket === null ? null : { path: diskSocket, stopping: stopping.signal };
    return {
      frameDoor: () => frameDoor,
      url,
      bridgeSocket,
      files,
      port,
      pid,
      ended,
      stop: async (graceMs) => {
        await announceStop?.();
        stopping.abort();
        await stop(child, ended, graceMs);
      },
      kill9,
    };
  } catch (error) {
    await kill9();
    throw error;
  } finally {
    removeKeys(dataDirectory);
  }
}

/** Copies of the private keys exist only while workerd starts, so that they stay out of backups. */
function removeKeys(dataDirectory: string): void {
  for (const name of [peerKeyName, clientKeyName])
    rmSync(join(runDirectoryOf(dataDirectory), name), { force: true });
}

export function logLine(log: ServiceSettings['log'], text: string): void {
  const line = `${new Date().toISOString()} ${text}`;
  if (typeof log === 'object') appendFileSync(log.file, `${line}\n`);
  else console.warn(line);
}

export const runDirectoryOf = (dataDirectory: string) => join(dataDirectory, 'run');

/** The kernel limits the length of a socket's path. */
const socketPathMax = 100;

/** Returns a path in a directory that only this user may enter. */
function newSocketPath(dataDirectory: string, name: string, previous?: string | null): string {
  const directory = join(runDirectoryOf(dataDirectory), 'sockets');
  claimPrivateDirectory(directory);
  const path = join(directory, `${name}.sock`);
  // The previous process may have left its socket behind.
  rmSync(path, { force: true });
  if (path.length <= socketPathMax) return path;
  if (!previous) return join(mkdtempSync(join(tmpdir(), 'quorate-')), `${name}.sock`);
  // This fails if someone else has created the directory in the meantime.
  mkdirSync(dirname(previous), { mode: 0o700 });
  return previous;
}

/** A socket in the data directory is kept, and the next start replaces it. */
function removeTemporarySocket(socketPath: string, dataDirectory: string): void {
  if (!socketPath.startsWith(runDirectoryOf(dataDirectory)))
    rmSync(dirname(socketPath), { recursive: true, force: true });
}

/** Nodes may have joined or left since the last start. */
function withCurrentCluster(node: NodeSettings, dataDirectory: string): NodeSettings {
  const cluster = withSavedNodeList(dataDirectory, node.cluster);
  assertNotRemoved(cluster);
  return { ...node, cluster };
}

function directoryIdIn(runDirectory: string): string {
  const path = join(runDirectory, 'id');
  const id = randomUUID();
  try {
    const saved = readFileSync(path, { encoding: 'utf8', flag: 'a+' });
    if (/^[\da-f-]{36}$/.test(saved)) return saved;
    writeFileSync(path, id);
  } catch {
    // A full disk must not prevent the start.
  }
  return id;
}

async function spawnWorkerd(
  settings: ServiceSettings,
  { script, compatibility }: WorkerCode,
  dataDirectory: string,
  sockets: Pick<WorkerSettings, 'bridgeSocket' | 'timeSocket' | 'diskSocket'>,
) {
  const objectsDirectory = join(dataDirectory, 'objects');
  const runDirectory = runDirectoryOf(dataDirectory);
  const notesDirectory = notesIn(dataDirectory);
  for (const directory of [objectsDirectory, runDirectory, notesDirectory])
    ensurePrivateDirectory(directory);
  if (settings.backups?.directory) createDirectory(settings.backups.directory);
  const { apiToken, node } = settings;
  const hasApiToken = apiToken !== undefined;
  const directoryId = node ? null : directoryIdIn(runDirectory);
  const hosts = {
    host: await workerdHost(settings.host),
    ...(node && { node: { ...node, host: await workerdHost(node.host) } }),
  };
  writeFileSync(join(runDirectory, 'worker.js'), script);
  writeFileSync(
    join(runDirectory, 'workerd.capnp'),
    workerdConfig(
      {
        ...settings,
        ...hosts,
        ...sockets,
        objectsDirectory,
        notesDirectory,
        hasApiToken,
        directoryId,
      },
      compatibility,
    ),
  );
  const keys = { [peerKeyName]: node?.tls, [clientKeyName]: settings.tls };
  removeKeys(dataDirectory);
  // The operator's file may already hold the key of a newer certificate.
  for (const [name, tls] of Object.entries(keys))
    if (tls) writeFileSync(join(runDirectory, name), tls.key, { mode: 0o600, flag: 'wx' });
  const { log: to } = settings;
  const log = typeof to === 'function' ? 'pipe' : to === 'inherit' ? to : openSync(to.file, 'a');
  // Only this user may read the backups.
  const mask = settings.backups?.directory ? process.umask(0o077) : null;
  const child = spawnIgnoringHangUp(
    workerdPath(),
    [
      'serve',
      '--control-fd=3',
      ...(settings.chaos ? ['--experimental'] : []), // workerd requires this flag for unsafe_module.
      join(runDirectory, 'workerd.capnp'),
      'config',
    ],
    {
      stdio: ['ignore', log === 'inherit' ? process.stderr.fd : log, log, 'pipe'],
      detached: settings.ownGroup === true,
      env: {
        ...withoutTelemetry(process.env),
        ...(hasApiToken && { API_TOKEN: apiToken }),
        [headersName]: settings.telemetry?.OTEL_EXPORTER_OTLP_HEADERS,
        ...(settings.bridgeSecret && { QUORATE_BRIDGE_SECRET: settings.bridgeSecret }),
        ...(node && { CLUSTER_SECRET: node.cluster.secret }),
      },
    },
  );
  if (mask !== null) process.umask(mask);
  await once(child, 'spawn');
  if (typeof to === 'function')
    for (const stream of ['stdout', 'stderr'] as const)
      createInterface(child[stream] as Readable).on('line', (line) => to(line, stream));
  return child;
}

/**
 * workerd writes `{"event":"listen","socket":"http","port":N}` to its control descriptor. The port of the
 * bridge's socket is 0.
 */
async function listeningPort(child: ChildProcess, name: 'http' | 'bridge'): Promise<number> {
  const control = child.stdio[3] as Readable;
  let received = '';
  // The pipe stays open, because workerd exits if it cannot report its other sockets.
  for await (const chunk of control.iterator({ destroyOnReturn: false })) {
    received += String(chunk);
    const event = new RegExp(`"event":"listen","socket":"${name}","port":(\\d+)`);
    const port = event.exec(received)?.[1];
    if (port === undefined) continue;
    control.resume();
    return Number(port);
  }
  throw new Error('workerd closed its control pipe before it started listening');
}

/**
 * The router serves this path itself, so an unhealthy group cannot keep the service from starting.
 */
const startProbePath = '/version';

async function untilResponding(url: string, socketPath: string | null): Promise<void> {
  const deadline = performance.now() + startTimeoutMs;
  // On the bridge's socket, the URL's host is ignored and no certificate is needed.
  const [origin, transport] =
    socketPath === null ? [url, {}] : ['http://127.0.0.1', { socketPath }];
  for (;;) {
    try {
      const signal = AbortSignal.timeout(5_000);
      const probe = request(origin + startProbePath, { ...transport, agent: false, signal });
      const [response] = (await once(probe.end(), 'response')) as [IncomingMessage];
      response.resume();
      if (response.statusCode === 200) return;
    } catch {
      // workerd is not ready yet.
    }
    if (performance.now() > deadline)
      throw new Error(`workerd is not responding at ${url}${startProbePath}`);
    await sleep(readyPollMs);
  }
}

async function rejectOnExit(ended: Promise<Exit>): Promise<never> {
  const { code, signal } = await ended;
  throw new Error(`workerd exited during startup (${signal ?? `exit code ${code}`})`);
}

async function stop(
  child: ChildProcess,
  ended: Promise<Exit>,
  graceMs = stopGraceMs,
): Promise<void> {
  child.kill('SIGTERM');
  const timer = setTimeout(() => child.kill('SIGKILL'), graceMs);
  await ended;
  clearTimeout(timer);
}

/** A wildcard address is for listening; the URL that is printed must be one to connect to. */
function reachableHost(host: string): string {
  if (host === '0.0.0.0' || host === '*') return '127.0.0.1';
  return host === '::' ? '::1' : host;
}
