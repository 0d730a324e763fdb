/** Compares the keys of etcd and of the tenant at one revision, a page at a time. */
import type { KeyValue } from '../../../src/common/gen/mvcc_pb.js';
import { firstKey, type MigratedCopy, nextPage, quoted } from './migrated-copy.ts';
import type { Source } from './source.ts';

export interface Comparison {
  /** How many of etcd's keys were compared. */
  readonly keys: number;
  readonly differing: number;
  /** Describes the first differences. */
  readonly examples: readonly string[];
}

const examplesMax = 20;
/** etcd counts all remaining keys for each page, so pages should be large. */
const page = { firstKeys: 100, keysMax: 20_000, bytes: 16 * 1024 * 1024 };

const numbers = {
  modRevision: 'mod_revision',
  createRevision: 'create_revision',
  version: 'version',
  lease: 'lease',
} as const;

/** Stops after `keysMax` keys of etcd. */
export async function compareKeys(
  source: Source,
  replica: MigratedCopy,
  revision: bigint,
  keysMax = Number.POSITIVE_INFINITY,
): Promise<Comparison> {
  const theirs = eachOf(pagesOf(source, revision));
  const ours = eachOf(replica.keys(revision, false));
  const result = { keys: 0, differing: 0, examples: [] as string[] };
  let [original, copy] = [(await theirs.next()).value, (await ours.next()).value];
  while ((original || copy) && result.keys < keysMax) {
    const order = original && copy ? Buffer.compare(original.key, copy.key) : original ? -1 : 1;
    const difference = differenceOf(
      order <= 0 ? original : undefined,
      order >= 0 ? copy : undefined,
    );
    if (difference) result.differing += 1;
    if (difference && result.differing <= examplesMax) result.examples.push(difference);
    if (order >= 0) copy = (await ours.next()).value;
    if (order > 0) continue;
    result.keys += 1;
    original = (await theirs.next()).value;
  }
  return result;
}

function differenceOf(original?: KeyValue, copy?: KeyValue): string | null {
  if (!copy) return `${quoted((original as KeyValue).key)} is missing in the tenant`;
  if (!original) return `${quoted(copy.key)} exists only in the tenant`;
  for (const [field, name] of Object.entries(numbers) as [keyof typeof numbers, string][])
    if (original[field] !== copy[field])
      return `${quoted(copy.key)} has ${name} ${original[field]} in etcd, but ${copy[field]} in the tenant`;
  return Buffer.compare(original.value, copy.value) === 0
    ? null
    : `${quoted(copy.key)} has a different value`;
}

async function* pagesOf(source: Source, revision: bigint): AsyncGenerator<KeyValue[], void> {
  let limit = page.firstKeys;
  for (let from: Uint8Array | null = firstKey; from;) {
    const found = await source.keys(from, revision, limit);
    const bytes = found.kvs.reduce((sum, { key, value }) => sum + key.length + value.length, 1);
    limit = Math.min(page.keysMax, 8 * limit, Math.ceil((limit * page.bytes) / bytes));
    from = nextPage(found);
    yield found.kvs;
  }
}

/** Requests the next page while the current one is being compared. */
async function* eachOf(
  pages: AsyncGenerator<KeyValue[], void>,
): AsyncGenerator<KeyValue, undefined> {
  for (let next = pages.next(); ;) {
    const { value: kvs } = await next;
    if (!kvs) return;
    next = pages.next();
    // The error is thrown when the page is awaited, if it ever is.
    next.catch(() => {});
    yield* kvs;
  }
}
