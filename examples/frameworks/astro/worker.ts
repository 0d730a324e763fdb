import { handle } from '@astrojs/cloudflare/handler';
import { tenantServiceAt } from 'quorate/worker';

export { RaftNode } from 'quorate/worker';

// Anyone can read and watch the keys under public/, and nothing else.
const api = tenantServiceAt('/kv', { scope: 'read', prefixes: ['public/'] });

export default {
  fetch(request, env, ctx) {
    if (new URL(request.url).pathname.startsWith('/kv/'))
      return api.fetch('default', request, env, ctx);
    return handle(request, env, ctx);
  },
} satisfies ExportedHandler<Env>;
