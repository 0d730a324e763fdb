import { database } from '../db.server.ts';

export async function action() {
  const { value } = await database().increment('public/visits');
  return Response.json({ visits: value });
}
