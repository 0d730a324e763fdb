export default defineEventHandler(async (event) => {
  const db = database(event);
  const item = await db.get('public/visits');
  return { visits: item?.text() ?? '0', revision: db.revision };
});
