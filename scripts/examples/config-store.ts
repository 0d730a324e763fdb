/**
 * `npm run example:config`: serves the page, and starts the service if it is not running.
 *
 *   PAGE_PORT  the port of the page (default: 8080)
 *   KV_URL, API_TOKEN, DATA_DIR: see ./service.ts
 *
 * The page consists of static files that any web server could host. It calls the service directly, so
 * its origin must be in the service's CORS_ORIGINS.
 */
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { extname, join } from 'node:path';
import { build } from 'esbuild';
import { stopRequest, wasStopRequested } from '../../cli/system/stop-request.ts';
import { defaultPagePort, exampleService } from './service.ts';

const directory = join(import.meta.dirname, '..', '..', 'examples', 'config-store', 'page');
const contentTypes: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
};

/** The Content-Security-Policy: the page may only load its own files and call the service. */
function policyFor(serviceUrl: string): string {
  const parts = ["default-src 'none'", "script-src 'self'", "style-src 'self'", 'img-src data:'];
  const rest = [`connect-src ${serviceUrl}`, "base-uri 'none'", "frame-ancestors 'none'"];
  return [...parts, ...rest].join('; ');
}

/** Responds while the service is starting. The browser reloads the page automatically. */
function respondWhileStarting(_request: IncomingMessage, response: ServerResponse): void {
  response.writeHead(503, { 'content-type': 'text/plain; charset=utf-8', refresh: '1' });
  response.end('The service is starting. This page will reload in a second.\n');
}

/** Bundles the client. Outside this repository, use index.js from the quorate-client package. */
async function buildLibrary(): Promise<Buffer<ArrayBuffer>> {
  const source = join(import.meta.dirname, '..', '..', 'client', 'index.ts');
  const options = { bundle: true, format: 'esm', write: false } as const;
  const { outputFiles } = await build({ entryPoints: [source], ...options });
  return Buffer.from(outputFiles[0]?.text ?? '');
}

/** Serves the page's files from memory, so that no other file can be requested. */
async function servePage(server: Server, serviceUrl: string): Promise<void> {
  const names = readdirSync(directory).filter((name) => extname(name) in contentTypes);
  const files = new Map(names.map((name) => [`/${name}`, readFileSync(join(directory, name))]));
  files.set(
    '/settings.js',
    Buffer.from(`export const serviceUrl = ${JSON.stringify(serviceUrl)};\n`),
  );
  files.set('/quorate.js', await buildLibrary());
  server.off('request', respondWhileStarting);
  server.on('request', (request, response) => {
    const { pathname } = new URL(request.url ?? '/', 'http://page');
    const path = pathname === '/' ? '/index.html' : pathname;
    const file = files.get(path);
    if (file === undefined) {
      response.writeHead(404).end();
      return;
    }
    response.writeHead(200, {
      'content-type': contentTypes[extname(path)],
      'cache-control': 'no-cache',
      'content-security-policy': policyFor(serviceUrl),
      'referrer-policy': 'no-referrer',
    });
    response.end(file);
  });
}

/** A service that was already running may not allow this origin. */
async function allowsOrigin(serviceUrl: string, origin: string): Promise<boolean> {
  const response = await fetch(`${serviceUrl}/v1/watch`, {
    method: 'OPTIONS',
    headers: { origin },
  });
  return response.headers.get('access-control-allow-origin') !== null;
}

const stopRequested = stopRequest('example:config');

async function main(): Promise<void> {
  const server = createServer(respondWhileStarting);
  server.listen(Number(process.env.PAGE_PORT || defaultPagePort), '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const origin = `http://127.0.0.1:${port}`;
  const service = await exampleService(port);
  try {
    if (!(await allowsOrigin(service.url, origin))) {
      const command = `CORS_ORIGINS=${origin} npm run serve`;
      throw new Error(
        `${service.url} does not allow requests from ${origin}. Restart it with: ${command}`,
      );
    }
    await servePage(server, service.url);
    console.log(`Open ${origin}/`);
    await stopRequested;
  } finally {
    server.close();
    server.closeAllConnections();
    await service.stop();
  }
}

try {
  await main();
  process.exit(0);
} catch (error) {
  if (await wasStopRequested(stopRequested)) process.exit(0);
  console.error(error instanceof Error ? error.message : error);
  process.exit(1);
}
