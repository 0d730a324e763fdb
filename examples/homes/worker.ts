/** The session Worker, spread over several tenants. See README.md in this directory. */
import { fixedWindow, rateLimiter } from 'quorate/client/rate-limit';
import { openTenant, type QuorateEnv, serviceAt } from 'quorate/worker';
import { homeNear, homeOfKey, homeOfSession, newSessionId } from './homes.ts';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class among these exports
export { RaftNode } from 'quorate/worker';

const api = serviceAt('/quorate');
const limits = { visitor: fixedWindow({ limit: 20, per: '10m' }) };
const couponLimits = { coupon: fixedWindow({ limit: 5, per: '1d' }) };
const headers = { 'cache-control': 'no-store' };
const text = (body: string, status = 200) => new Response(body, { status, headers });
const tooMany = () => text('Too many requests', 429);
const noSession = () => text('No session', 401);

/** A coupon is valid five times a day in the whole world. Its home may be on another continent. */
async function redeem(env: QuorateEnv, coupon: string): Promise<Response> {
  const db = openTenant(env, await homeOfKey(coupon));
  const { allowed, remaining } = await rateLimiter(db, { limits: couponLimits }).consume(coupon);
  return allowed ? Response.json({ remaining }, { headers }) : text('Used up', 409);
}

export default {
  async fetch(request, env, ctx) {
    const { pathname } = new URL(request.url);
    if (pathname.startsWith('/quorate/')) return api.fetch(request, env, ctx);

    const ip = request.headers.get('cf-connecting-ip') ?? 'local';
    const limiterAt = (home: string) =>
      rateLimiter(openTenant(env, home), { limits, onOutage: 'admit' });

    if (request.method === 'POST') {
      const home = await homeNear(request.cf?.continent, ip);
      const coupon = /^\/coupons\/(\w{1,32})$/.exec(pathname)?.[1];
      if (coupon)
        return (await limiterAt(home).consume(ip)).allowed ? redeem(env, coupon) : tooMany();
      const id = newSessionId(home);
      const limited = limiterAt(home).guard(ip);
      const { allowed } = await limited.put(`sessions/${id}`, { cart: [] }, { ttl: '30m' });
      return allowed ? text(id) : tooMany();
    }

    const id = request.headers.get('x-session') ?? '';
    const home = homeOfSession(id);
    if (!home) return noSession();
    const limited = limiterAt(home).guard(ip);
    if (request.method === 'DELETE')
      return (await limited.delete(`sessions/${id}`)).allowed ? text('Signed out') : tooMany();
    const { allowed, result: session } = await limited.get(`sessions/${id}`);
    if (!allowed) return tooMany();
    return session ? Response.json(session.json(), { headers }) : noSession();
  },
} satisfies ExportedHandler<QuorateEnv>;
