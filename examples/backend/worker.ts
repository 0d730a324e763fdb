/** A backend that embeds Quorate, and gives each customer a tenant. See README.md. */
import { Hono } from 'hono';
import { bearerAuth } from 'hono/bearer-auth';
import { deleteCookie, getCookie, setCookie } from 'hono/cookie';
import { HTTPException } from 'hono/http-exception';
import { QuorateError } from 'quorate/client';
import { connectAdmin } from 'quorate/client/admin';
import { openStore, openTenant, type QuorateEnv, serviceAt } from 'quorate/worker';
import * as v from 'valibot';
import {
  authenticate,
  type Caller,
  createKey,
  createSession,
  endSession,
  extendSession,
  openCustomer,
} from './credentials.ts';
import { writeDailyReport } from './report.ts';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class here
export { RaftNode } from 'quorate/worker';

interface Env {
  readonly Bindings: QuorateEnv & { readonly INVITE_CODE?: string };
  readonly Variables: { caller: Caller };
}

const requestsPerMinute = 20;
const Named = v.object({ name: v.pipe(v.string(), v.nonEmpty(), v.maxLength(100)) });
const Flags = v.object({ shout: v.optional(v.boolean(), false) });

async function nameIn(request: Request): Promise<string> {
  const body = v.safeParse(Named, await request.json().catch(() => null));
  if (!body.success) throw new HTTPException(400, { message: v.summarize(body.issues) });
  return body.output.name;
}

const adminOf = (env: QuorateEnv) => connectAdmin(openStore(env));

const app = new Hono<Env>();

/** Quorate's console and HTTP API, for the operator. They require QUORATE_API_TOKEN. */
const quorate = serviceAt('/quorate');
app.all('/quorate/*', (c) => quorate.fetch(c.req.raw, c.env, c.executionCtx));

/** Without this header, Workers Cache would serve one customer's response to the next. */
app.use(async (c, next) => {
  await next();
  c.header('cache-control', 'no-store');
});

app.use('/signup', (c, next) => bearerAuth<Env>({ token: c.env.INVITE_CODE ?? [] })(c, next));

app.post('/signup', async (c) => {
  const name = await nameIn(c.req.raw);
  const id = `customer-${crypto.randomUUID()}`;
  await adminOf(c.env).tenants.create(id, {
    labels: { customer: name },
    quota_bytes: 64 * 1024 * 1024,
  });
  return c.json({ customer: id, ...(await createKey(openCustomer(c.env, id), name)) }, 201);
});

app.use('/api/*', async (c, next) => {
  const key = c.req.header('x-api-key');
  const session = getCookie(c, 'session') ?? '';
  const caller = await authenticate(c.env, key ? 'key' : 'session', key || session);
  if (!caller) return c.json({ error: 'invalid API key or session' }, 401);
  c.set('caller', caller);

  // Whoever has a leaked key must not be able to block its revocation by using up the limit.
  if (c.req.method === 'DELETE') return next();
  // Nor may a flood use up the tenant's idempotency keys, which the revocation needs.
  const used = await caller.db.increment('rate', {
    ttl: '1m',
    max: requestsPerMinute,
    once: false,
  });
  if (used.exceeded) {
    c.header('retry-after', String(Math.ceil((used.resetsInMs ?? 60_000) / 1_000)));
    return c.json({ error: 'rate limit exceeded' }, 429);
  }
  if (!key) await extendSession(caller, session);
  return next();
});

app.get('/api/hello', async (c) => {
  // A flag may be a little out of date, so most requests read it from memory.
  const flags = await c.var.caller.db.config('flags/', {
    schema: Flags,
    maxAge: '10s',
    waitUntil: (work) => c.executionCtx.waitUntil(work),
  });
  const greeting = `Hello, ${c.var.caller.name}`;
  return c.json({ greeting: flags.get('shout') ? greeting.toUpperCase() : greeting });
});

app.post('/api/keys', async (c) =>
  c.json(await createKey(c.var.caller, await nameIn(c.req.raw)), 201),
);

app.delete('/api/keys/:id', async (c) => {
  const { deleted } = await c.var.caller.db.delete(`keys/${c.req.param('id')}`);
  return c.body(null, deleted > 0 ? 204 : 404);
});

app.post('/api/session', async (c) => {
  const session = await createSession(c.var.caller);
  setCookie(c, 'session', session, { httpOnly: true, secure: true, sameSite: 'Strict' });
  return c.body(null, 204);
});

app.delete('/api/session', async (c) => {
  await endSession(c.var.caller, deleteCookie(c, 'session') ?? '');
  return c.body(null, 204);
});

app.delete('/api/account', async (c) => {
  const { pending } = await adminOf(c.env).tenants.delete(c.var.caller.tenant);
  return c.body(null, pending ? 202 : 204);
});

/** If Quorate is unavailable, keys cannot be checked, so requests are rejected. */
app.onError((error, c) => {
  if (error instanceof HTTPException) return error.getResponse();
  if (error instanceof QuorateError && error.code === 'tenant-suspended')
    return c.json({ error: 'account suspended' }, 403);
  console.error(error);
  return error instanceof QuorateError
    ? c.json({ error: 'temporarily unavailable' }, 503)
    : c.json({ error: 'internal error' }, 500);
});

export default {
  fetch: app.fetch,
  async scheduled({ scheduledTime }, env) {
    await writeDailyReport(openTenant(env, 'default'), adminOf(env), new Date(scheduledTime));
  },
} satisfies ExportedHandler<Env['Bindings']>;
