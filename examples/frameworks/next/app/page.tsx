import { connection } from 'next/server';
import { database } from '../lib/db';
import { Visits } from './visits';

export default async function Home() {
  await connection();
  const db = database();
  const item = await db.get('public/visits');
  return <Visits visits={item?.text() ?? '0'} revision={db.revision} />;
}
