import { openTenant, serviceAt } from 'quorate/worker';

export { RaftNode } from 'quorate/worker';

const api = serviceAt('/kv');

export default {
  async fetch(request, env, ctx) {
    if (new URL(request.url).pathname.startsWith('/kv/')) return api.fetch(request, env, ctx);
    const { value } = await openTenant(env, 'default').increment('visits');
    return Response.json({ visits: value }, { headers: { 'cache-control': 'no-store' } });
  },
} satisfies ExportedHandler<Env>;
