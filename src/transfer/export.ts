/** Reads a prefix at one revision, and formats it as a file. Only one page is in memory at a time. */

import { isMetadataKey, metadataOf } from '../../client/adapters/metadata.ts';
import type { Client, Item } from '../../client/index.ts';
import { keyOf } from '../../client/keys/item.ts';
import { deadlineOf, isPossibleLeaseOf } from '../common/keys/fixed-leases.ts';
import { dateMs } from '../common/runtime/clock.ts';
import {
  type Data,
  EntryError,
  type ExportedEntry,
  encodeUtf8,
  quoted,
  type Warn,
  type Writer,
} from './entry.ts';
import { envWriter } from './env.ts';
import type { Format } from './formats.ts';
import { objectWriter, quorateWriter, workersKvWriter } from './json.ts';
import { isMoveKey } from './move/state.ts';
import { companionOf } from './stored.ts';
import { yamlWriter } from './yaml.ts';

export interface ExportOptions {
  readonly tenant?: string | undefined;
  readonly prefix: Uint8Array;
  readonly format: Format;
  /** A revision or a time. Default: now. */
  readonly at?: string | number | undefined;
  /** Omits expiry and metadata. */
  readonly valuesOnly?: boolean | undefined;
}

const chunkLength = 32_768;

export class Export {
  /** The number of keys so far. */
  count = 0;
  revision = 0;
  readonly warnings = new Set<string>();
  private readonly db: Client;
  private readonly options: ExportOptions;
  private leaseDeadlines: Map<string, number> | undefined;

  constructor(db: Client, options: ExportOptions) {
    this.db = db;
    this.options = options;
  }

  /** Yields the file's content. Throws at the first key that the format cannot hold. */
  async *chunks(): AsyncGenerator<Uint8Array> {
    const writer = writerOf(this.options, (message) => this.warnings.add(message));
    let chunk = writer.start;
    for await (const [item, companion] of this.read()) {
      try {
        const entry = await this.entryOf(item, companion);
        chunk += (this.count > 0 ? writer.separator : '') + writer.format(entry);
      } catch (cause) {
        if (!(cause instanceof EntryError)) throw cause;
        throw new Error(`cannot export ${quoted(item.keyBytes)}: ${cause.message}`, { cause });
      }
      this.count += 1;
      if (chunk.length < chunkLength) continue;
      yield encodeUtf8(chunk);
      chunk = '';
    }
    yield encodeUtf8(chunk + writer.end);
  }

  private async *read(): AsyncGenerator<[item: Item, companion: Item | null]> {
    const { prefix, at } = this.options;
    const { revision } = await this.db.list({ prefix }, { at, limit: 1, keysOnly: true });
    this.revision = revision;
    let previous: Item | null = null;
    for await (const item of this.db.list({ prefix }, { revision })) {
      if (previous) yield [previous, await this.findCompanion(previous, item)];
      previous = isMetadataKey(item.key) || isMoveKey(item.key) ? null : item;
    }
    if (previous) yield [previous, null];
  }

  /** A key's metadata is the next key, unless others also extend its name with a zero byte. */
  private async findCompanion(item: Item, next: Item): Promise<Item | null> {
    const nextKey = keyIn(next);
    if (typeof nextKey === 'string' && !nextKey.includes('\0')) return null;
    const name = companionOf(keyIn(item));
    if (name === next.key) return next;
    if (name === null || next.keyBytes[item.keyBytes.length] !== 0) return null;
    return this.db.get(name, { revision: this.revision });
  }

  private async entryOf(item: Item, companion: Item | null): Promise<ExportedEntry> {
    const { format, prefix, valuesOnly } = this.options;
    // Only Quorate's format records the prefix.
    const isWhole = format === 'quorate' || prefix.length === 0;
    const key = isWhole ? keyIn(item) : item.keyBytes.subarray(prefix.length);
    const { value = '' } = item;
    if (valuesOnly) return { key, value };
    const metadata = metadataOf(item, companion) ?? undefined;
    const { lease, expiresAt } = item;
    const expiresAtMs =
      expiresAt?.getTime() ?? (lease === null ? undefined : await this.leaseDeadline(lease, item));
    return { key, value, metadata, expiresAtMs };
  }

  /** Returns when the key's lease expires if nobody renews it. */
  private async leaseDeadline(lease: string, { keyBytes }: Item): Promise<number> {
    const nowMs = dateMs();
    this.leaseDeadlines ??= new Map(
      (await this.db.leases.list()).map(({ id, ttl }) => [id, nowMs + ttl * 1_000]),
    );
    const deadlineMs = this.leaseDeadlines.get(lease);
    if (deadlineMs !== undefined) {
      this.warnings.add(
        'a file cannot hold leases, so keys with a lease get its current expiry time',
      );
      return deadlineMs;
    }
    if ((await this.db.get(keyBytes))?.lease === lease)
      throw new EntryError('you have no permission to see when its lease expires');
    // The lease has ended since the export's revision, for example because the key got a new TTL.
    // The server then omits a deadline that is more than ten years away.
    if (deadlineOf(lease) > nowMs && isPossibleLeaseOf(lease, keyBytes, nowMs))
      return deadlineOf(lease);
    this.warnings.add(
      'the leases of some keys have ended, so an import will skip them; to keep them, use --values-only',
    );
    return nowMs;
  }
}

const keyIn = (item: Item): Data => keyOf(item.key, item.toJSON().key_encoding);

function writerOf({ format, tenant, prefix }: ExportOptions, warn: Warn): Writer {
  switch (format) {
    case 'quorate':
      return quorateWriter(tenant, prefix);
    case 'workers-kv':
      return workersKvWriter(warn);
    case 'json':
      return objectWriter();
    case 'yaml':
      return yamlWriter;
    case 'env':
      return envWriter(warn);
  }
}
