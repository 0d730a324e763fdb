/** Counts its visits, and serves Quorate's HTTP API and console under /kv. See docs/start/own-worker.md. */
import { openTenant, serviceAt } from 'quorate/worker';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class here
export { RaftNode } from 'quorate/worker';

const api = serviceAt('/kv');

export default {
  async fetch(request, env, ctx) {
    if (new URL(request.url).pathname.startsWith('/kv/')) return api.fetch(request, env, ctx);
    const { value } = await openTenant(env, 'default').increment('visits');
    return Response.json({ visits: value }, { headers: { 'cache-control': 'no-store' } });
  },
} satisfies ExportedHandler<Env>;
