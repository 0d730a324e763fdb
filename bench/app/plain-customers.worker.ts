/** The payments of customers.worker.ts, with one plain Durable Object for each customer. */
import { DurableObject } from 'cloudflare:workers';

export class Customer extends DurableObject {
  override fetch({ url }: Request): Response {
    const { storage } = this.ctx;
    const { sql } = storage;
    if (url.includes('/get/')) {
      sql.exec('SELECT credits FROM account');
      return new Response(null);
    }
    storage.transactionSync(() => {
      if (url.includes('/topUp/')) {
        sql.exec('CREATE TABLE account (credits CHECK (credits >= 0))');
        sql.exec('CREATE TABLE payments (id PRIMARY KEY, amount) WITHOUT ROWID');
        sql.exec('INSERT INTO account VALUES (1000000)');
      } else {
        sql.exec('UPDATE account SET credits = credits - 1');
        sql.exec('INSERT INTO payments VALUES (?, 1)', crypto.randomUUID());
      }
    });
    return new Response(null);
  }
}

export default {
  fetch({ url }, { CUSTOMERS }) {
    const [, , id = ''] = new URL(url).pathname.split('/');
    return CUSTOMERS.get(CUSTOMERS.idFromName(id)).fetch(url);
  },
} satisfies ExportedHandler<{ CUSTOMERS: DurableObjectNamespace }>;
