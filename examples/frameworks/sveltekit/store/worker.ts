import { WorkerEntrypoint } from 'cloudflare:workers';
import { tenantServiceAt } from 'quorate/worker';

export { RaftNode } from 'quorate/worker';

const server = tenantServiceAt('', { scope: 'write', history: true });
const visitors = tenantServiceAt('/kv', { scope: 'read', prefixes: ['public/'] });

/** For the application's server code. Only a service binding can reach it, so it needs no token. */
export class Server extends WorkerEntrypoint {
  override fetch(request: Request) {
    return server.fetch('default', request, this.env, this.ctx);
  }
}

/** For the requests that the application forwards from its pages. Anyone can read the keys under public/. */
export class Visitors extends WorkerEntrypoint {
  override fetch(request: Request) {
    return visitors.fetch('default', request, this.env, this.ctx);
  }
}

export default { fetch: () => new Response(null, { status: 404 }) };
