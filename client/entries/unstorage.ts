/**
 * `quorate-client/unstorage` is a driver for unstorage (docs/develop/integrations.md).
 *
 *   const storage = createStorage({ driver: quorateDriver(db) });
 */
import { isMetadataKey } from '../adapters/metadata.ts';
import { type Client, connect, type Value } from '../index.ts';
import { invalid, readOptions, rule } from '../internal.ts';

export interface DriverOptions {
  /** Default: `unstorage/`. `clear` deletes every key with this prefix. */
  readonly prefix?: string | undefined;
  /** The default TTL in seconds. Without one, or with 0, items are permanent. */
  readonly ttl?: number | undefined;
}

type Listener = (event: 'update' | 'remove', key: string) => unknown;

/** Data that was imported from Workers KV may have metadata keys. */
const isItem = ({ key }: { readonly key: string }) => !isMetadataKey(key);

interface NamedOptions extends DriverOptions {
  /** Default: the environment variable `QUORATE_URL`. */
  readonly url?: string | readonly string[] | undefined;
  /** Default: the environment variable `QUORATE_TOKEN`. */
  readonly token?: string | undefined;
  readonly tenant?: string | undefined;
}

/** Connects at the first use, because Nitro also mounts its drivers during a build. */
// biome-ignore lint/style/noDefaultExport: Nitro loads a driver by its module's name, and passes only JSON
export default function namedDriver(options: NamedOptions = {}) {
  let db: Client | undefined;
  return driverOf(() => {
    const env = (globalThis as { process?: { env: Record<string, string> } }).process?.env;
    const { url = env?.QUORATE_URL, token = env?.QUORATE_TOKEN, tenant } = options;
    if (!url) throw invalid('the driver has no address; set QUORATE_URL or the option url');
    db ??= connect(url, { token, ...(tenant !== undefined && { tenant }) });
    return db;
  }, options);
}

const driverRules = { prefix: rule.printable, ttl: rule.printable };

export const quorateDriver = (db: Client, options?: DriverOptions) =>
  driverOf(() => db, readOptions('quorateDriver', options, driverRules));

function driverOf(db: () => Client, { prefix = 'unstorage/', ttl }: DriverOptions = {}) {
  const watches = new Set<AbortController>();

  async function setItem(key: string, value: Value, options?: Pick<DriverOptions, 'ttl'>) {
    const seconds = options?.ttl ?? ttl ?? 0;
    await db().put(prefix + key, value, {
      ttl: seconds === 0 ? undefined : `${seconds}s`,
    });
  }

  async function notify(listener: Listener, from: number, signal: AbortSignal) {
    for await (const { events } of db().watch({ prefix, from, signal }))
      for (const { type, key } of events.filter(isItem)) {
        try {
          listener(type === 'put' ? 'update' : 'remove', key.slice(prefix.length));
        } catch (error) {
          console.error(`quorate: a listener of ${prefix} has failed`, error);
        }
      }
  }

  return {
    name: 'quorate',
    flags: { ttl: true },
    getInstance: db,
    hasItem: async (key: string) => (await db().get(prefix + key)) !== null,
    getItem: async (key: string) => (await db().get(prefix + key))?.text() ?? null,
    getItemRaw: async (key: string): Promise<Uint8Array | null> =>
      (await db().get(prefix + key))?.bytes ?? null,
    async getItems(wanted: readonly { readonly key: string }[]) {
      const items = await db().getMany(wanted.map(({ key }) => prefix + key));
      return wanted.map(({ key }, i) => ({ key, value: items[i]?.text() ?? null }));
    },
    async getMeta(key: string) {
      const item = await db().get(prefix + key);
      if (!item) return null;
      const { size, revision, expiresAt } = item;
      const seconds = expiresAt && Math.ceil((expiresAt.getTime() - Date.now()) / 1_000);
      return { size, revision, ...(seconds !== null && { ttl: Math.max(1, seconds) }) };
    },
    setItem,
    setItemRaw: setItem,
    async removeItem(key: string) {
      await db().delete(prefix + key, { once: true });
    },
    async getKeys(base = '') {
      const { items } = await db().list({ prefix: prefix + base }, { keysOnly: true });
      return items.filter(isItem).map(({ key }) => key.slice(prefix.length));
    },
    async clear(base = '') {
      // The client refuses an empty prefix.
      const range = prefix + base ? { prefix: prefix + base } : { start: '\0' };
      await db().delete(range, { once: true });
    },
    async watch(listener: Listener) {
      const controller = new AbortController();
      watches.add(controller);
      // Starting from a revision includes the changes that happen while the watch connects.
      const { revision } = await db().list({ prefix }, { limit: 1, keysOnly: true });
      // unstorage has no way to report an error to a listener.
      void notify(listener, revision + 1, controller.signal)
        .catch((error) => console.error(`quorate: the watch of ${prefix} has stopped`, error))
        .finally(() => watches.delete(controller));
      return () => controller.abort();
    },
    dispose() {
      for (const controller of watches) controller.abort();
    },
  };
}
