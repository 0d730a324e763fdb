/** The bookings of booking.worker.ts on one plain Durable Object, which has no replicas and no history. */
import { DurableObject } from 'cloudflare:workers';

export class Hotel extends DurableObject {
  constructor(ctx: DurableObjectState, env: Cloudflare.Env) {
    super(ctx, env);
    ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS kv (key PRIMARY KEY, value) WITHOUT ROWID');
  }

  override async fetch({ url }: Request): Promise<Response> {
    const [, action, room, last] = new URL(url).pathname.split('/');
    if (action === 'book') return new Response(this.book(`${room}`, `${last}`));
    for (let n = 0; n < Number(last); n++) this.put(`slots/${room}/${1_000 + n}`, 0);
    return new Response('Open');
  }

  private book(room: string, guest: string): string {
    const query = 'SELECT key, value FROM kv WHERE key >= ? AND key < ?';
    const rows = this.ctx.storage.sql.exec(query, `slots/${room}/`, `slots/${room}0`).raw();
    const slots = Array.from(rows, ([key, value]) => ({ key: String(key), guests: Number(value) }));
    const { key, guests } = slots.reduce((best, slot) => (slot.guests < best.guests ? slot : best));
    this.put(key, guests + 1);
    this.put(`guests/${room}/${guest}`, key);
    return key;
  }

  private put(key: string, value: string | number): void {
    this.ctx.storage.sql.exec('INSERT OR REPLACE INTO kv VALUES (?, ?)', key, value);
  }
}

export default {
  fetch: ({ url }: Request, { HOTELS }: { HOTELS: DurableObjectNamespace }) =>
    HOTELS.get(HOTELS.idFromName('hotel')).fetch(url),
};
