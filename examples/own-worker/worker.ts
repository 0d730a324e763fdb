/**
 * A Worker that embeds Quorate. It serves the HTTP API under /kv, and accesses keys directly. See
 * docs/own-worker.md.
 */
import { Hono } from 'hono';
import { openStore, type QuorateEnv, StoreError, serviceAt } from 'quorate/worker';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class here
export { RaftNode } from 'quorate/worker';

const app = new Hono<{ Bindings: QuorateEnv }>();
const kv = serviceAt('/kv');

app.all('/kv/*', (c) => kv.fetch(c.req.raw, c.env, c.executionCtx));

/** Counts each visit exactly once, even when requests are concurrent. */
app.post('/visits', async (c) => {
  const store = openStore(c.env);
  for (;;) {
    const last = await store.get('visits');
    const visits = Number(last?.value ?? 0) + 1;
    const unchanged = last ? { if_match: last.mod_revision } : { if_none_match: '*' as const };
    try {
      await store.put('visits', String(visits), unchanged);
      return c.json({ visits });
    } catch (error) {
      if (!(error instanceof StoreError) || error.code !== 'precondition-failed') throw error;
    }
  }
});

export default app;
