/**
 * Finds the service for an example. If nothing responds at KV_URL and the address is local, a service is
 * started there and runs until the example exits.
 *
 *   KV_URL     the URL of the service (default: http://127.0.0.1:2379)
 *   API_TOKEN  the service's token, if it has one; a service started here then requires it
 *   DATA_DIR   the data directory of a service started here (default: .quorate)
 */
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type Service,
  type ServiceSettings,
  startService,
} from '../../self-hosted/node/serving/workerd-process.ts';
import { buildWorker } from '../build-worker.ts';

export interface ExampleService {
  readonly url: string;
  /** Stops the service if the example started it. */
  stop(): Promise<void>;
}

const restartAfterMs = 2_000;
/** More restarts than this indicate a fault rather than an experiment with `kill`. */
const startsMax = 50;
const responseTimeoutMs = 5_000;

/** The page's port is always allowed, whichever example starts the service. */
export const defaultPagePort = 8080;

/** A service started here accepts cross-origin requests from pages on `pagePort`. */
export async function exampleService(pagePort = defaultPagePort): Promise<ExampleService> {
  const configuredUrl = process.env.KV_URL || 'http://127.0.0.1:2379';
  const { origin, hostname, port } = new URL(configuredUrl);
  const serverKind = await identifyServer(origin);
  if (serverKind === 'quorate') {
    console.log(`Using the service at ${origin}`);
    return { url: origin, stop: async () => {} };
  }
  if (serverKind === 'another')
    throw new Error(`The server at ${origin} is not Quorate. Set KV_URL to another address.`);
  if (!['127.0.0.1', 'localhost', '[::1]'].includes(hostname))
    throw new Error(
      `${origin} is unreachable. Start the service there, or set KV_URL to a local address.`,
    );
  // Browsers treat these as two different origins.
  const corsOrigins = `http://127.0.0.1:${pagePort},http://localhost:${pagePort}`;
  const supervisor = new Supervisor(
    hostname.replace(/[[\]]/g, ''),
    Number(port || 80),
    corsOrigins,
  );
  const { url } = await supervisor.start();
  return { url, stop: () => supervisor.stop() };
}

async function identifyServer(url: string): Promise<'quorate' | 'another' | 'nobody'> {
  try {
    // Quorate responds to this path with a problem document (404 or 401). etcd uses the same default port
    // and also serves /version and /v3, but not /v1.
    const response = await fetch(`${url}/v1/`, { signal: AbortSignal.timeout(responseTimeoutMs) });
    const contentType = response.headers.get('content-type') ?? '';
    return contentType.startsWith('application/problem+json') ? 'quorate' : 'another';
  } catch {
    return 'nobody';
  }
}

/** Restarts the service when it is killed, so that you can watch the example recover. */
class Supervisor {
  private service: Service | null = null;
  private isStopping = false;
  private starts = 0;
  private readonly host: string;
  private port: number;
  private readonly corsOrigins: string;

  constructor(host: string, port: number, corsOrigins: string) {
    this.host = host;
    this.port = port;
    this.corsOrigins = corsOrigins;
  }

  async start(): Promise<Service> {
    this.starts += 1;
    const apiToken = process.env.API_TOKEN || undefined;
    const settings: ServiceSettings = {
      host: this.host,
      // Tests pass 0 to get any free port.
      port: this.port,
      dataDirectory: process.env.DATA_DIR || '.quorate',
      members: null,
      variables: { CORS_ORIGINS: this.corsOrigins },
      openDefault: apiToken === undefined,
      chaos: false,
      evictIdle: false,
      apiToken,
      ownGroup: true, // The example must shut down before the service does.
      log: 'inherit',
    };
    const service = await startService(settings, await buildWorker());
    this.service = service;
    this.port = service.port;
    console.log(`Started the service at ${service.url} (try: kill -9 ${service.pid})`);
    service.ended.then(() => this.restart()).catch(console.error);
    return service;
  }

  async stop(): Promise<void> {
    this.isStopping = true;
    await this.service?.stop();
  }

  private async restart(): Promise<void> {
    if (this.isStopping || this.starts >= startsMax) return;
    await sleep(restartAfterMs);
    if (this.isStopping) return;
    console.log('The service has exited. Restarting it.');
    try {
      await this.start();
    } catch (error) {
      // The cause may be temporary, such as another process using the port.
      console.error(error instanceof Error ? error.message : error);
      await this.restart();
    }
  }
}
