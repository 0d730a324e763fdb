/**
 * A lock on one plain Durable Object, with the three calls of `withLock` around one fenced write. It has
 * no queue and no replicas, and the next caller takes over a lock that has expired.
 */
import { DurableObject } from 'cloudflare:workers';

const ttlMs = 30_000;

export class Locks extends DurableObject {
  constructor(ctx: DurableObjectState, env: Cloudflare.Env) {
    super(ctx, env);
    ctx.storage.sql.exec(
      'CREATE TABLE IF NOT EXISTS lock (id INTEGER PRIMARY KEY, token, until, value)',
    );
  }

  override async fetch({ url }: Request): Promise<Response> {
    const [, action, id, given] = new URL(url).pathname.split('/');
    const { sql } = this.ctx.storage;
    const [token = 0, until = 0, value = null] =
      sql.exec('SELECT token, until, value FROM lock WHERE id = ?', Number(id)).raw().next()
        .value ?? [];
    const save = (...row: unknown[]) => {
      sql.exec('INSERT OR REPLACE INTO lock VALUES (?, ?, ?, ?)', Number(id), ...row);
      return new Response(String(row[0]));
    };
    const isHeld = Number(until) > Date.now();
    if (action === 'acquire' && !isHeld) return save(Number(token) + 1, Date.now() + ttlMs, value);
    if (!isHeld || given !== String(token)) return new Response(null, { status: 409 });
    return action === 'write' ? save(token, until, id) : save(token, 0, value);
  }
}

export default {
  async fetch({ url }: Request, { LOCKS }: { LOCKS: DurableObjectNamespace }) {
    const call = async (action: string, token = '') => {
      const path = `${action}/${url.split('/').at(-1)}/${token}`;
      const response = await LOCKS.get(LOCKS.idFromName('locks')).fetch(`https://object/${path}`);
      if (!response.ok) throw new Error(`${path} returned ${response.status}`);
      return response.text();
    };
    const token = await call('acquire');
    await call('write', token);
    await call('release', token);
    return new Response(null);
  },
};
