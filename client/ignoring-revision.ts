/** Lets a read of an embedded store pass pending writes to other keys (consensus rule 24). */
import { embeddedStore } from './cache-owner.ts';
import type { Calls } from './calls.ts';

/**
 * Returns a view of the client for one read. The caller must not use the read's revision, and the first
 * request must cover every key that the read can return. Later requests are sent as usual.
 */
export function ignoringRevision<Client extends object>(db: Client): Client {
  const { calls } = db as { calls?: Calls };
  if (!calls || !embeddedStore(calls.settings.binding)) return db;
  let sent = 0;
  const settings = { ...calls.settings, ignoresRevision: () => sent++ === 0 };
  return Object.create(db, {
    calls: { value: Object.create(calls, { settings: { value: settings } }) },
  });
}
