import { database } from '../lib/server/db.ts';

export async function load() {
  const db = database();
  const item = await db.get('public/visits');
  return { visits: item?.text() ?? '0', revision: db.revision };
}
