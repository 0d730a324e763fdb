/** A service with a tenant for each customer, from sign-up to erasure. See docs/start/customers.md. */
import { type Context, Hono, type MiddlewareHandler } from 'hono';
import { deleteCookie, setCookie } from 'hono/cookie';
import { HTTPException } from 'hono/http-exception';
import { jwt, sign } from 'hono/jwt';
import { timingSafeEqual } from 'hono/utils/buffer';
import { sha256 } from 'hono/utils/crypto';
import { Conflict, type Item, QuorateError } from 'quorate/client';
import { connectAdmin, type Tenant } from 'quorate/client/admin';
import { openStore, openTenant, type QuorateEnv, serviceAt, tenantServiceAt } from 'quorate/worker';
import * as v from 'valibot';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class here
export { RaftNode } from 'quorate/worker';

interface Env {
  readonly Bindings: QuorateEnv & {
    readonly INVITE_CODE?: string;
    readonly SESSION_SECRET: string;
  };
  readonly Variables: { jwtPayload: { storeId: string; jti: string } };
}

const welcomeCredits = 100;
const sessionSeconds = 24 * 3_600;
const Uuid = v.pipe(v.string(), v.uuid());
const SignIn = v.object({ accountKey: Uuid });
const SignUp = v.object({
  ...SignIn.entries,
  name: v.pipe(v.string(), v.nonEmpty(), v.maxLength(100)),
});
/** A negative amount would add credits. */
const Payment = v.object({ id: Uuid, amount: v.pipe(v.number(), v.safeInteger(), v.minValue(1)) });

async function bodyOf<T>(c: Context<Env>, schema: v.GenericSchema<T>): Promise<T> {
  const body = v.safeParse(schema, await c.req.json().catch(() => null));
  if (!body.success) throw new HTTPException(400, { message: v.summarize(body.issues) });
  return body.output;
}

/** `cf` places a new tenant near the visitor. */
const tenants = (c: Context<Env>) => connectAdmin(openStore(c.env), { cf: c.req.raw.cf }).tenants;
const customer = (c: Context<Env>) => ({ id: c.var.jwtPayload.storeId });

const app = new Hono<Env>();

/** Quorate's console and HTTP API, for the operator. They require QUORATE_API_TOKEN. */
const operatorApi = serviceAt('/quorate');
app.all('/quorate/*', (c) => operatorApi.fetch(c.req.raw, c.env, c.executionCtx));

app.use((c, next) => {
  c.header('cache-control', 'no-store');
  return next();
});

/** A browser may add the cookie to another site's requests and WebSockets. */
const onlyThisSite: MiddlewareHandler<Env> = async (c, next) => {
  const { origin } = new URL(c.req.url);
  const isForeign = (c.req.header('origin') ?? origin) !== origin;
  if (isForeign || c.req.header('sec-fetch-site')?.endsWith('-site'))
    return c.text('Requests from other sites are not allowed', 403);
  return next();
};

/** Unlike Hono's `bearerAuth`, this accepts a secret with symbols, as Quorate's API does. */
function requireSecret(name: 'INVITE_CODE' | 'QUORATE_API_TOKEN'): MiddlewareHandler<Env> {
  return async (c, next) => {
    const secret = c.env[name]?.trim();
    const sent = /^Bearer +(.+)/i.exec(c.req.header('authorization') ?? '')?.[1];
    if (secret && sent && (await timingSafeEqual(secret, sent))) return next();
    return c.text('Unauthorized', 401, { 'www-authenticate': 'Bearer' });
  };
}

// Other routes, such as an identity provider's callback, can be reached from any site.
app.use('/signup', onlyThisSite, requireSecret('INVITE_CODE'));
app.use('/signin', onlyThisSite);
app.use('/admin/*', requireSecret('QUORATE_API_TOKEN'));
app.use('/my/*', onlyThisSite, (c, next) =>
  jwt({ secret: c.env.SESSION_SECRET, alg: 'HS256', cookie: 'session' })(c, next),
);

/** For requests that can go on without the tenant, or that will fail anyway. */
function ignoreClosedTenant(error: QuorateError): void {
  if (error.code !== 'tenant-not-found' && error.code !== 'tenant-suspended') throw error;
}

app.use('/my/*', async (c, next) => {
  const { storeId: id, jti } = c.var.jwtPayload;
  // The page names the customer whom it shows, because somebody else may have signed in since, in another tab.
  if ((c.req.query('customer') ?? id) !== id) return c.text('Another customer is signed in', 401);
  const ended = await openTenant(c.env, { id }).get(`signed-out/${jti}`).catch(ignoreClosedTenant);
  return ended ? c.text('This session has ended', 401) : next();
});

/** The key may come from the body because it is a secret. A user ID must come from a token that you have verified. */
const tenantNameOf = async (accountKey: string) => `c-${await sha256(accountKey)}`.slice(0, 42);

/** A restored tenant has a new ID, but its original one keeps working. */
const lastingIdOf = (tenant: Tenant) => tenant.origin?.id ?? tenant.id;

async function startSession(c: Context<Env>, storeId: string): Promise<Response> {
  const exp = Math.floor(Date.now() / 1_000) + sessionSeconds;
  const session = await sign({ storeId, jti: crypto.randomUUID(), exp }, c.env.SESSION_SECRET);
  const secure = c.req.url.startsWith('https:');
  const options = { httpOnly: true, secure, sameSite: 'Strict', maxAge: sessionSeconds } as const;
  setCookie(c, 'session', session, options);
  return c.json({ id: storeId });
}

/** If the customer has signed up before, `create` throws, and the error has the tenant. */
function existingTenant(error: unknown): Tenant {
  if (error instanceof QuorateError && error.code === 'tenant-exists' && error.details.tenant)
    return error.details.tenant as Tenant;
  throw error;
}

/** The same key always leads to the same tenant, so a repetition creates nothing. */
app.post('/signup', async (c) => {
  const { accountKey, name } = await bodyOf(c, SignUp);
  const tenant = await tenants(c)
    .create(await tenantNameOf(accountKey))
    .catch(existingTenant);
  const tenantId = lastingIdOf(tenant);
  await openTenant(c.env, { id: tenantId }).transaction(async (tx) => {
    if (await tx.get('account/profile')) return;
    tx.put('account/profile', { name });
    if (!(await tx.get('account/credits'))) tx.put('account/credits', welcomeCredits);
  });
  return startSession(c, tenantId);
});

/** This never creates a tenant, so a mistyped key or a deleted account is refused. */
app.post('/signin', async (c) => {
  const { accountKey } = await bodyOf(c, SignIn);
  const tenant = await tenants(c).get(await tenantNameOf(accountKey));
  return tenant ? startSession(c, lastingIdOf(tenant)) : c.text('No account has this key', 401);
});

/** A copy of the cookie stays valid until it expires, so the tenant remembers the sign-out until then. */
app.post('/my/signout', async (c) => {
  const key = `signed-out/${c.var.jwtPayload.jti}`;
  const isRecorded = await openTenant(c.env, customer(c))
    .put(key, '', { ttl: `${sessionSeconds}s` })
    .then(() => true, ignoreClosedTenant);
  deleteCookie(c, 'session');
  return c.body(null, isRecorded ? 204 : 202);
});

/** The first outcome of a payment is stored under its ID, and every later attempt gets the same one. */
app.post('/my/payments', async (c) => {
  const { id, amount } = await bodyOf(c, Payment);
  const db = openTenant(c.env, customer(c));
  try {
    await db
      .transaction((tx) => {
        tx.increment('account/credits', { by: -amount, min: 0 });
        tx.create(`payments/${id}`, { amount });
      })
      .catch(async (error) => {
        if (error.code !== 'counter-limit') throw error;
        // Without this record, a delayed attempt could be charged after the customer has bought credits.
        await db.transaction((tx) => tx.create(`payments/${id}`, { amount, declined: true }));
        throw error;
      });
    return c.json({ id, amount }, 201);
  } catch (error) {
    if (!(error instanceof Conflict && error.item)) throw error;
    const first = error.item.json<{ amount: number; declined?: true }>();
    if (first.amount !== amount) return c.text('This ID belongs to another payment', 409);
    return first.declined ? c.text('Not enough credits', 402) : c.json({ id, amount });
  }
});

/** The page watches its balance here. Without the grant, it could write the balance too. */
const pageApi = tenantServiceAt('/my/store', { scope: 'read', prefixes: ['account/'] });
app.all('/my/store/*', (c) => pageApi.fetch(customer(c), c.req.raw, c.env, c.executionCtx));

function jsonOrText(item: Item): unknown {
  try {
    return item.json();
  } catch {
    return item.text();
  }
}

app.get('/my/export', async (c) => {
  const { items } = await openTenant(c.env, customer(c)).list({ prefix: '' });
  return c.json(Object.fromEntries(items.map((item) => [item.key, jsonOrText(item)])));
});

app.delete('/my/account', async (c) => {
  // This throws for a suspended customer, who must not erase the payments and start over.
  await openTenant(c.env, customer(c))
    .get('account/profile')
    .catch((error) => {
      if (error.code !== 'tenant-not-found') throw error;
    });
  const erasure = await tenants(c).erase(customer(c));
  const isComplete = !erasure.pending && erasure.unproven.length === 0;
  if (!isComplete || erasure.warnings.length > 0) console.warn('Check this erasure:', erasure);
  deleteCookie(c, 'session');
  return c.body(null, isComplete ? 204 : 202);
});

/** This reads only the registry. Listing the balances would wake every tenant. */
app.get('/admin/customers', async (c) => {
  const customers = [];
  for await (const { id, origin, name, state, regions, usage } of tenants(c).list())
    customers.push({ id: origin?.id ?? id, tenant: name, state, regions, bytes: usage?.bytes });
  return c.json(customers);
});

app.onError((error, c) => {
  if (error instanceof HTTPException) return error.getResponse();
  const code = error instanceof QuorateError && error.outcome !== 'unknown' && error.code;
  if (code === 'counter-limit') return c.text('Not enough credits', 402);
  if (code === 'tenant-not-found') return c.text('This account does not exist', 401);
  if (code === 'tenant-suspended') return c.text('This account is suspended', 403);
  console.error(
    `${c.req.method} ${c.req.path} failed`,
    { customer: c.var.jwtPayload?.storeId },
    error,
  );
  if (code) return c.text('The request failed. Try again later.', 503);
  return c.text('The result is unknown. It is safe to send the same request again.', 503);
});

export default app;
