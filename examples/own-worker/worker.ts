/**
 * A Worker that embeds Quorate. It serves the HTTP API under /kv, and accesses keys directly. See
 * docs/start/own-worker.md.
 */
import { Hono } from 'hono';
import { openTenant, type QuorateEnv, serviceAt } from 'quorate/worker';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class here
export { RaftNode } from 'quorate/worker';

const app = new Hono<{ Bindings: QuorateEnv }>();
const kv = serviceAt('/kv');

app.all('/kv/*', (c) => kv.fetch(c.req.raw, c.env, c.executionCtx));

/** Counts each visit exactly once, even when requests are concurrent. */
app.post('/visits', async (c) => {
  const { value } = await openTenant(c.env, 'default').increment('visits');
  return c.json({ visits: value }, 200, { 'cache-control': 'no-store' });
});

export default app;
