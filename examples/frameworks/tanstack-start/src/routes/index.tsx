import { createFileRoute } from '@tanstack/react-router';
import { createServerFn } from '@tanstack/react-start';
import { database } from '../db.server.ts';
import { Visits } from '../visits.tsx';

const readVisits = createServerFn().handler(async () => {
  const db = database();
  const item = await db.get('public/visits');
  return { visits: item?.text() ?? '0', revision: db.revision };
});

export const Route = createFileRoute('/')({ loader: () => readVisits(), component: Home });

function Home() {
  return <Visits {...Route.useLoaderData()} />;
}
