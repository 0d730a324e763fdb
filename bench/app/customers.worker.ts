/** An application with a store for each customer. The path is the operation's name and the store's ID. */
import { type Client, connect } from 'quorate/client';
import { openStore, type QuorateEnv } from 'quorate/worker';

const operations = {
  topUp: (db) => db.put('credits', 1_000_000),
  get: (db) => db.get('credits'),
  pay(db) {
    const key = `payments/${crypto.randomUUID()}`;
    return db.transaction((tx) => {
      tx.increment('credits', { by: -1, min: 0 });
      tx.create(key, { amount: 1 });
    });
  },
} satisfies Record<string, (db: Client) => Promise<unknown>>;

export type Operation = keyof typeof operations;

export default {
  async fetch(request, env) {
    const [, name, id = ''] = new URL(request.url).pathname.split('/');
    await operations[name as Operation](connect(openStore(env, { id }), { cf: request.cf }));
    return new Response(null);
  },
} satisfies ExportedHandler<QuorateEnv>;
