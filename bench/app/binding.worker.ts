/**
 * Makes the call in the header `call` on the entry point `KV`, as RPC does: on a new instance, and without `cf`.
 * With `EMBEDDED`, it calls `kvNamespace` on an embedded store instead.
 */
import { kvNamespace } from '../../client/entries/kv.ts';
import { connect } from '../../client/index.ts';
import { openStore } from '../../src/embed/open-store.ts';
import { KV } from '../../src/entrypoints/kv.ts';
import type { RouterEnv } from '../../src/router/env.ts';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class among these exports
export { RaftNode } from 'quorate/worker';

export default {
  async fetch(request, env, ctx) {
    const { props, key, value } = JSON.parse(request.headers.get('call') ?? '');
    const kv =
      'EMBEDDED' in env
        ? kvNamespace(connect(openStore(env as never), { cf: request.cf }))
        : new KV({ ...ctx, props }, env);
    if (value === undefined) return new Response(await kv.get(key));
    await kv.put(key, value);
    return new Response(value);
  },
} satisfies ExportedHandler<RouterEnv>;
