/**
 * Reports the service's uptime to workerd, which has no monotonic clock (src/common/runtime/clock.ts). The
 * Worker's requests about its files use the same socket.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';

/** Serves the milliseconds since this call. Returns a function that closes the server. */
export async function serveUptime(
  socketPath: string,
  serveOther: (path: string) => Promise<string>,
): Promise<() => void> {
  const startedMs = performance.now();
  const server = createServer(({ url = '/' }, response) => {
    if (url === '/') response.end(String(performance.now() - startedMs));
    else
      serveOther(url).then(
        (body) => response.end(body),
        (error: Error) => response.writeHead(500).end(error.message),
      );
  });
  // Open connections must not keep the process alive.
  server.on('connection', (socket) => socket.unref());
  await once(server.listen(socketPath).unref(), 'listening');
  return () => {
    server.close();
    server.closeAllConnections();
  };
}
