export default defineEventHandler(async (event) => {
  const { value } = await database(event).increment('public/visits');
  return { visits: value };
});
