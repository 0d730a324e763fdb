import type { Change } from '../../client/index.ts';

/** Collects a watch's keys, and the code of the error that ends it. It uses no imports, so that a page can run it too. */
export function follow(watch: AsyncIterable<Change>) {
  const seen = { keys: [] as string[], error: null as string | null };
  (async () => {
    for await (const { events } of watch) seen.keys.push(...events.map(({ key }) => key));
  })().catch((error) => {
    seen.error = error.code;
  });
  return seen;
}
