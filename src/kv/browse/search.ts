/** Finds keys by a text in their names or values. It reads all of them, so the work for a page is limited. */
import { create } from '@bufbuild/protobuf';
import { type KeyList, KeyListSchema, type SearchKeys } from '../../api/gen/browse_pb.js';
import type { KeyValue } from '../../api/gen/mvcc_pb.js';
import { boundsOf } from '../common/bounds.ts';
import { header, keyValue, type ReplyBudget } from '../state/reply.ts';
import { failure, type Outcome, type Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';

const limitMax = 1_000;
/** What is found for a page ends with the record that reaches this size. */
const foundBytesMax = 4 * 1024 * 1024;

export interface SearchWork {
  readonly keys: number;
  /** Of keys and values. */
  readonly bytes: number;
}

/** Keys and values that are looked at for a page: some tenths of a second. */
export const searchWork: SearchWork = { keys: 20_000, bytes: 8 * 1024 * 1024 };

const utf8 = new TextDecoder();
const inLowerCase = (bytes: Uint8Array) => utf8.decode(bytes).toLowerCase();

/** `valueBytes`: values are cut to so many bytes; undefined: they are whole. Yields between pages. */
export function* searchKeys(
  store: Store,
  { key, rangeEnd, revision, minModRevision, limit, text }: SearchKeys,
  valueBytes: number | undefined,
  reply: ReplyBudget,
  work: SearchWork,
): Generator<void, Outcome<KeyList>> {
  const current = store.progress.revision;
  const rev = Number(revision) || current;
  if (rev > current) return failure('FutureRev');
  const page = create(KeyListSchema, { header: header(current) });
  const most = Math.min(limit || limitMax, limitMax);
  const scan = new KeyScan(store, boundsOf(key, rangeEnd), rev);
  let [keys, bytes, found] = [0, 0, 0];
  let last: KeyValue | undefined;
  while (!scan.done) {
    if (rev < store.progress.compactRevision) return failure('Compacted');
    for (const version of scan.valuePage(Number.POSITIVE_INFINITY)) {
      const isFull = page.kvs.length >= most || found >= foundBytesMax;
      if (last && (isFull || keys >= work.keys || bytes >= work.bytes))
        return { ok: true, response: { ...page, more: true, last } };
      const value = version.value ?? new Uint8Array();
      const isNew = BigInt(version.rev) >= minModRevision;
      if (isNew && (inLowerCase(version.key).includes(text) || inLowerCase(value).includes(text))) {
        // Copied, so that the beginning does not hold the whole value.
        const shown = valueBytes === undefined ? value : value.slice(0, valueBytes);
        if (!reply.takeRecord(version.key.length, shown.length)) return failure('ReplyTooLarge');
        page.kvs.push(keyValue(version, shown));
        page.valueSizes.push(value.length);
        found += version.key.length + shown.length;
      }
      last = keyValue(version);
      keys += 1;
      bytes += version.key.length + value.length;
    }
    if (!scan.done) yield;
  }
  return { ok: true, response: page };
}
