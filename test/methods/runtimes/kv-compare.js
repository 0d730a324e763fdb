/** Makes the same random calls to several KV namespaces, inside workerd, and logs each one's results. */
import { Random } from '../../support/random.ts';

const names = ['a', 'a/', 'a/b', 'a b+%2F?#', 'a\x01', 'ab', 'b', 'é', '\uffee', '😀', '__proto__'];
/** Miniflare's bulk gets lose the last name and strip a byte order mark, so only that name gets one. */
const bulkNames = names.slice(0, -1);
const texts = ['', 'text', '0', 'null', '{"a":[1]}', 'é\0😀', '€'.repeat(700)];
const metadatas = [undefined, null, 0, false, '', { é: [1] }, 'm'.repeat(1022), 'm'.repeat(1023)];

/** Unlike `random.pick`, this can return undefined. */
const pick = (random, items) => items[random.integer(0, items.length - 1)];

/** Returns a function, because a stream can be read only once. */
function randomValue(random, key) {
  const text = pick(random, bulkNames.includes(key) ? texts : [...texts, '\ufeff1']);
  const bytes = Uint8Array.from({ length: pick(random, [3, 2_000]) }, () => random.integer(0, 255));
  const primitive = pick(random, [7, true, null, undefined, 7n]);
  return pick(random, [
    () => text,
    () => text,
    () => bytes.buffer,
    () => new DataView(bytes.buffer, 1, 2),
    () => new Response(text).body,
    () => primitive,
    () => primitive,
    () => ({ not: 'a value' }),
  ]);
}

async function listAll(kv, options) {
  const pages = [];
  for (let next = null; next !== undefined;) {
    const { cursor, ...page } = await kv.list({ ...options, cursor: next });
    pages.push(page);
    next = cursor;
  }
  return pages;
}

function randomCall(random, startSeconds) {
  const key = pick(random, [...names, '', pick(random, [7, null, undefined])]);
  const read = pick(random, ['get', 'getWithMetadata']);
  const typeFrom = (types) => {
    const type = pick(random, [undefined, 'text', 'json', ...types]);
    return pick(random, [type, { type, cacheTtl: 60 }]);
  };
  const expiry = pick(random, [
    {},
    {},
    { expirationTtl: 3_600 },
    { expiration: startSeconds + 7_200 },
    { expiration: startSeconds + 7_200, expirationTtl: 10_800 },
    pick(random, [{ expiration: 5 }, { expirationTtl: 0 }, { expiration: startSeconds * 1_000 }]),
  ]);
  const put = [
    'put',
    key,
    randomValue(random, key),
    { ...expiry, metadata: pick(random, metadatas) },
  ];
  const prefix = pick(random, [undefined, null, '', ...names]);
  return pick(random, [
    put,
    put,
    put,
    ['delete', key],
    [read, key, typeFrom(['arrayBuffer', 'stream', 'blob'])],
    [read, key, typeFrom(['arrayBuffer', 'stream'])],
    [read, [1, 2, 3].map(() => pick(random, bulkNames)), typeFrom([])],
    ['list', { prefix, limit: pick(random, [undefined, 0, 1, 2, 1_000, 1_001]) }],
  ]);
}

/** Turns a result into JSON that keeps its types. */
async function describe(value, startSeconds) {
  if (value instanceof ReadableStream)
    return { stream: await describe(await new Response(value).arrayBuffer()) };
  if (value instanceof ArrayBuffer) return { bytes: new Uint8Array(value).join() };
  if (value instanceof Map) return { map: await describe([...value]) };
  if (value === null || typeof value !== 'object') return value;
  const fields = Object.entries(value).map(async ([name, field]) => [
    name,
    // The two puts happen at different times, so deadlines are compared in steps of 20 minutes.
    name === 'expiration'
      ? Math.round((field - startSeconds) / 1_200)
      : await describe(field, startSeconds),
  ]);
  return Object.fromEntries(await Promise.all(fields));
}

export async function compare(namespaces, { seed, count }) {
  const random = new Random(seed);
  const startSeconds = Math.floor(Date.now() / 1_000);
  const log = [];
  while (log.length < count) {
    const [method, ...args] = randomCall(random, startSeconds);
    const results = namespaces.map(async (kv) => {
      const given = args.map((arg) => (typeof arg === 'function' ? arg() : arg));
      try {
        const result = await (method === 'list' ? listAll(kv, ...given) : kv[method](...given));
        return await describe(result, startSeconds);
      } catch {
        return 'throws';
      }
    });
    log.push([[method, ...args], ...(await Promise.all(results))]);
  }
  return log;
}
