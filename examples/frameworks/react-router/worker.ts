import { tenantServiceAt } from 'quorate/worker';
import { createRequestHandler } from 'react-router';

export { RaftNode } from 'quorate/worker';

// Anyone can read and watch the keys under public/, and nothing else.
const api = tenantServiceAt('/kv', { scope: 'read', prefixes: ['public/'] });
const app = createRequestHandler(
  () => import('virtual:react-router/server-build'),
  import.meta.env.MODE,
);

export default {
  fetch(request, env, ctx) {
    if (new URL(request.url).pathname.startsWith('/kv/'))
      return api.fetch('default', request, env, ctx);
    return app(request);
  },
} satisfies ExportedHandler<Env>;
