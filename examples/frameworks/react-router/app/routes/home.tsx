import { useLoaderData } from 'react-router';
import { database } from '../db.server.ts';
import { Visits } from '../visits.tsx';

export async function loader() {
  const db = database();
  const item = await db.get('public/visits');
  return { visits: item?.text() ?? '0', revision: db.revision };
}

export default function Home() {
  return <Visits {...useLoaderData<typeof loader>()} />;
}
