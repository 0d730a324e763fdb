/**
 * Bookings that list all slots of a room, and take a seat in the emptiest. /open/ROOM/N creates N slots, and
 * /book/ROOM/GUEST books one.
 */
import { procedure } from 'quorate/client';
import { openTenant, withProcedures } from 'quorate/worker';

const open = procedure('open', (tx, keys: string[]) => {
  for (const key of keys) tx.put(key, 0);
});

const book = procedure('book', async (tx, { room, guest }: { room: string; guest: string }) => {
  const { items } = await tx.list({ prefix: `slots/${room}/` });
  const slots = items.map((item) => ({ key: item.key, guests: Number(item.text()) }));
  const { key, guests } = slots.reduce((best, slot) => (slot.guests < best.guests ? slot : best));
  tx.put(key, guests + 1);
  tx.put(`guests/${room}/${guest}`, key);
  return key;
});

export class RaftNode extends withProcedures(open, book) {}

export default {
  async fetch({ url }: Request, env: object) {
    const [, action, room = '', last = ''] = new URL(url).pathname.split('/');
    const db = openTenant(env, 'default');
    if (action === 'book')
      return new Response(
        await book(db, { room, guest: last }).catch((error) => `Failed: ${error}`),
      );
    const keys = Array.from({ length: Number(last) }, (_, n) => `slots/${room}/${1_000 + n}`);
    while (keys.length > 0) await open(db, keys.splice(0, 100));
    return new Response('Open');
  },
};
