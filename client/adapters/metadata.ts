/**
 * How Workers KV's metadata is stored. The value stays an ordinary value, and its metadata goes into a
 * companion key in the same transaction. The companion's name extends the key's, so permissions, deletes
 * and reverts that apply to a prefix cover both.
 *
 * Only a touch (src/router/rest/keys/metadata.ts) and `update` maintain the companion, so it counts only if it is not
 * older than the value. A revert or a copy can rewrite an outdated companion, so it also records the
 * value's size and checksum. A list reads only the start of a large value, which has a checksum of its own.
 */
import type { Item } from '../keys/item.ts';
import type { Operation } from '../keys/txn.ts';

const suffix = '\0metadata';
/** Workers KV's limit, on the metadata as JSON. */
export const metadataBytesMax = 1_024;
/** The two keys expire in separate revisions, and the value must go first. */
const companionOutlivesMs = 1_000;

/** The binding's `list` reads at least this much of each value. */
const headBytes = metadataBytesMax;

export const metadataKeyOf = (key: string): string => key + suffix;
export const isMetadataKey = (key: string): boolean => key.endsWith(suffix);

export interface Entry {
  readonly key: string;
  readonly value: Uint8Array;
  /** Any JSON value. Null and undefined mean that there is none. */
  readonly metadata?: unknown;
  readonly expiresInMs?: number | undefined;
}

/** Returns the two operations that replace a value and its metadata. Run them in one transaction. */
export function writesOf({ key, value, metadata, expiresInMs }: Entry): [Operation, Operation] {
  const ttlPlus = (ms: number) =>
    expiresInMs === undefined ? undefined : (`${Math.ceil(expiresInMs) + ms}ms` as const);
  const put = { type: 'put', key, value, ttl: ttlPlus(0) } as const;
  if (metadata === undefined || metadata === null)
    return [put, { type: 'delete', key: metadataKeyOf(key) }];
  const head = value.length > headBytes ? headChecksumOf(value) : undefined;
  const record = JSON.stringify({
    metadata,
    size: value.length,
    checksum: checksumOf(value),
    head,
  });
  const ttl = ttlPlus(companionOutlivesMs);
  return [put, { type: 'put', key: metadataKeyOf(key), value: record, ttl }];
}

/**
 * Returns the item's metadata, or null. Read both items at one revision. If `valueBytes` has truncated
 * the value, its start is verified at most.
 */
export function metadataOf(
  item: Pick<Item, 'revision' | 'size' | 'bytes'>,
  companion: Pick<Item, 'revision' | 'text'> | null | undefined,
): unknown {
  if (!companion || companion.revision < item.revision) return null;
  try {
    const { metadata = null, size, checksum, head } = JSON.parse(companion.text());
    if (size !== item.size) return null;
    const { bytes } = item;
    if (bytes.length === size) return checksum === checksumOf(bytes) ? metadata : null;
    // `head` is absent if it is unknown.
    if (head === undefined || bytes.length < headBytes) return metadata;
    return head === headChecksumOf(bytes) ? metadata : null;
  } catch {
    // Another client has overwritten the companion.
    return null;
  }
}

const headChecksumOf = (bytes: Uint8Array) => checksumOf(bytes.subarray(0, headBytes));

/** 32-bit FNV-1a. Browsers have no `crypto.subtle` on pages that are served over plain HTTP. */
function checksumOf(bytes: Uint8Array): number {
  return bytes.reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0x811c9dc5) >>> 0;
}

/** With their metadata, more keys take several requests, which all read at the revision of the first. */
export const isFew = (keys: unknown) => !Array.isArray(keys) || keys.length <= 64;
