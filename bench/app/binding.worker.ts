/** Makes the call in the header `call` on the entry point `KV`, as RPC does: on a new instance, and without `cf`. */
import { KV } from '../../src/kv-entrypoint.ts';
import type { RouterEnv } from '../../src/router/env.ts';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class among these exports
export { RaftNode } from 'quorate/worker';

export default {
  async fetch(request, env, ctx) {
    const { props, key, value } = JSON.parse(request.headers.get('call') ?? '');
    const kv = new KV({ ...ctx, props }, env);
    if (value === undefined) return new Response(await kv.get(key));
    await kv.put(key, value);
    return new Response(value);
  },
} satisfies ExportedHandler<RouterEnv>;
