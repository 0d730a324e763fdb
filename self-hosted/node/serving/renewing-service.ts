/**
 * A service that replaces its workerd when certificates are renewed, because workerd reads them only at startup.
 * Terminating TLS in this process would avoid the restart, but would add two hops to every call between nodes.
 * rotation.ts decides when to restart. This process keeps its clients' connections.
 */
import { once } from 'node:events';
import { get, type IncomingMessage } from 'node:http';
import { json, text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { BadFile, type Certificates } from '../../../cli/system/certificates.ts';
import { rotationPath } from '../../common/nodes.ts';
import { peersOf, post } from './peer-http.ts';
import { isSameTls, Rotation, type RotationState, type WorkerdTls } from './rotation.ts';
import type { WorkerCode } from './workerd-config.ts';
import {
  type Exit,
  logLine,
  runDirectoryOf,
  type Service,
  type ServiceSettings,
  startService,
} from './workerd-process.ts';
import { tryCertificates } from './workerd-trial.ts';

export interface RenewingService
  extends Pick<Service, 'url' | 'bridgeSocket' | 'files' | 'frameDoor' | 'stop'> {
  /** Resolves when workerd has exited other than for a restart, or with the error of a failed restart. */
  readonly ended: Promise<Exit | Error>;
  loaded(): WorkerdTls;
}

export interface RenewingSettings extends ServiceSettings {
  readonly currentPeerCertificates?: (() => Certificates | null) | undefined;
}

const pollMs = 500;
const probeTimeoutMs = 5_000;
/** The timeout of `riskOf`. It exceeds the minute after which the Worker gives up on that check. */
const riskTimeoutMs = 90_000;
/**
 * How long a restart waits for open requests. It is short, because watches never end by themselves, and
 * workerd accepts no connections while it waits for them.
 */
const restartGraceMs = 1_000;

export async function startRenewingService(
  given: RenewingSettings,
  worker: WorkerCode,
): Promise<RenewingService> {
  const log = (line: string) => logLine(given.log, line);
  const first = { peer: given.node?.tls ?? null, client: given.tls ?? null };
  const rotation = new Rotation(first, {
    probe: (tls) => probePeers(given, tls),
    risk: () => riskOf(service, given).catch((error: Error) => error.message),
    restart: (tls) => (restarting = restart(tls)),
    log,
  });
  const settings = { ...given, rotationState: rotation.state };
  let service = await startService(settings, worker);
  let replaced: Service | undefined;
  let restarting = Promise.resolve();
  let isStopping = false;
  const { promise: ended, resolve: end } = Promise.withResolvers<Exit | Error>();
  const watchExit = (watched: Service) =>
    void watched.ended.then((exit) => watched === replaced || end(exit));

  async function restart({ peer, client }: WorkerdTls): Promise<void> {
    if (isStopping) throw new Error('the node is stopping');
    replaced = service;
    await replaced.stop(restartGraceMs);
    const node = given.node && { node: { ...given.node, tls: peer } };
    const renewed = { ...settings, ...node, tls: client, port: replaced.port };
    service = await startService(renewed, worker, replaced);
    watchExit(service);
  }

  async function renew(): Promise<void> {
    const usable = usableFiles(given, first, log);
    while (!isStopping) {
      await rotation.advance((await usable()) ?? rotation.loaded);
      await sleep(pollMs * (0.5 + Math.random()), undefined, { ref: false });
    }
  }

  watchExit(service);
  if (first.peer || first.client) renew().catch(end);
  const stop = async () => {
    isStopping = true;
    // `ended` reports a failed restart.
    await restarting.catch(() => {});
    await service.stop();
  };
  const { url, bridgeSocket, files } = service;
  return {
    url,
    bridgeSocket,
    files,
    frameDoor: () => service.frameDoor(),
    ended,
    stop,
    loaded: () => rotation.loaded,
  };
}

/**
 * Returns a function that provides the newest certificates that workerd can use (workerd-trial.ts). It returns null
 * if the files have changed since its last call, because more may be about to change.
 */
function usableFiles(settings: RenewingSettings, first: WorkerdTls, log: (line: string) => void) {
  const { dataDirectory, node, currentCertificates, currentPeerCertificates } = settings;
  const usablePeer = lastUsable(first.peer, log, (tls) => {
    const self = node?.cluster.nodes.find(({ name }) => name === node.cluster.self);
    return tryCertificates(tls, self?.url ?? null, runDirectoryOf(dataDirectory));
  });
  const usableClient = lastUsable(first.client, log, (tls) =>
    tryCertificates(tls, null, runDirectoryOf(dataDirectory)),
  );
  let seen = first;
  return async (): Promise<WorkerdTls | null> => {
    const before = seen;
    seen = {
      peer: currentPeerCertificates?.() ?? first.peer,
      client: first.client && (currentCertificates?.() ?? first.client),
    };
    if (!isSameTls(seen, before)) return null;
    return { peer: await usablePeer(seen.peer), client: await usableClient(seen.client) };
  };
}

/**
 * Returns a function that tries one port's current certificates, and returns the last ones that passed.
 * Invalid files are tried only once, and a failure that repeats is logged only once.
 */
function lastUsable(
  first: Certificates | null,
  log: (line: string) => void,
  trial: (tls: Certificates) => Promise<void>,
) {
  let usable = first;
  let tried = first;
  let loggedCode = '';
  return async (tls: Certificates | null): Promise<Certificates | null> => {
    if (tls === null || tls === tried) return usable;
    try {
      await trial(tls);
      usable = tls;
      tried = tls;
      loggedCode = '';
    } catch (error) {
      // Other errors are retried. If the data directory has no room for the trial, it has none for a restart.
      if (error instanceof BadFile) tried = tls;
      const { message, code = message } = error as NodeJS.ErrnoException;
      if (code !== loggedCode) log(`Keeping the previous certificates: ${message}`);
      loggedCode = code;
    }
    return usable;
  };
}

async function probePeers({ dataDirectory, node }: ServiceSettings, tls: Certificates | null) {
  const peers = node ? peersOf(dataDirectory, node.cluster) : [];
  const states = peers.map(
    async ({ name, url, headers }): Promise<[string, RotationState | null]> => {
      try {
        const signal = AbortSignal.timeout(probeTimeoutMs);
        const response = await post(url + rotationPath, {}, tls, signal, headers);
        const body = await text(response);
        return [name, response.statusCode === 200 ? JSON.parse(body) : null];
      } catch {
        return [name, null];
      }
    },
  );
  return new Map(await Promise.all(states));
}

/** Returns why stopping a node is unsafe now, or null. This is the check of `quorate status --wait`. */
async function riskOf(service: Service, settings: ServiceSettings): Promise<string | null> {
  const secret = settings.apiToken ?? settings.bridgeSecret;
  const request = get({
    socketPath: service.bridgeSocket ?? '',
    path: '/v1/nodes',
    headers: secret === undefined ? {} : { authorization: `Bearer ${secret}` },
    agent: false,
    signal: AbortSignal.timeout(riskTimeoutMs),
  }).on('error', () => {});
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  const { risk, detail } = (await json(response)) as { risk: string | null; detail: string };
  return response.statusCode === 200 ? risk : `GET /v1/nodes failed: ${detail}`;
}
