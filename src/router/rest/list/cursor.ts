/**
 * The position at which the next page of a list begins. Clients treat a cursor as opaque. It pins
 * the revision of the first page, so that all pages form one consistent snapshot, and it carries
 * the count at that revision.
 *
 * A cursor is the base64url of `{kind}.{revision}.{count}.{key as hex}`. A forged cursor gives
 * access to nothing that its client may not read anyway.
 *
 * A cursor of the kind `key` also carries its order, as one zero before the count for `asc`, and two
 * for `desc`. Without them, it continues in the requested order.
 *
 * A cursor also appears in the `Link` header, whose size clients limit. A long key is therefore
 * replaced by `{beginning}.{revision that wrote the key}.{hash}`, and the next request looks the
 * key up first. The key still exists, because the list is read at a fixed revision.
 */
import { create } from '@bufbuild/protobuf';
import { base64Encode } from '@bufbuild/protobuf/wire';
import { equalBytes } from '../../../common/auth/constant-time.ts';
import type { KeyValue } from '../../../common/gen/mvcc_pb.js';
import { RangeRequestSchema, RangeResponseSchema } from '../../../common/gen/rpc_pb.js';
import { prepareRange } from '../../../group/prepare.ts';
import { utf8Text } from '../../http/query.ts';
import { type Call, sendRequest } from '../../routing/call.ts';
import { base64, type Param } from '../../routing/params.ts';
import { Refusal } from '../../routing/problems.ts';
import type { ReadOptions } from '../../routing/read-options.ts';
import { hashOf } from '../keys/idempotency.ts';
import { type Interval, overlap, withPrefix } from '../keys/interval.ts';

/** A cursor contains only this many bytes of a longer key. */
const keyBytesMax = 256;

/**
 * For `key` and `search`, the next page begins after the cursor's key. For `level`, a list with a
 * delimiter, it begins at that key.
 */
export type CursorKind = 'key' | 'level' | 'search';

type Order = keyof typeof orderMarks;

const orderMarks = { asc: '0', desc: '00' } as const;

interface Pinned {
  readonly kind: CursorKind;
  readonly revision: number;
  readonly count: number;
  readonly order?: Order | undefined;
}

export interface Cursor extends Pinned {
  readonly key: Uint8Array;
}

/** Identifies a long key, the last one of the previous page, without containing all of it. */
interface KeyFingerprint {
  readonly beginning: Uint8Array;
  readonly modRevision: number;
  readonly hash: Uint8Array;
}

export interface ParsedCursor extends Pinned {
  readonly position: Uint8Array | KeyFingerprint;
}

const encoder = new TextEncoder();
const cursorPattern =
  /^(key|level|search)\.([1-9]\d{0,15})\.(0{0,2})(\d{1,16})\.((?:[\da-f]{2})+)(?:\.([1-9]\d{0,15})\.([\da-f]{32}))?$/;

/** `last`: the last key that the page has listed. */
export async function encodeCursor(
  { kind, revision, count, order, key }: Cursor,
  last: KeyValue,
): Promise<string> {
  const position = key.length <= keyBytesMax ? key.toHex() : await fingerprintOf(last);
  const mark = order ? orderMarks[order] : '';
  return base64Encode(encoder.encode(`${kind}.${revision}.${mark}${count}.${position}`), 'url');
}

async function fingerprintOf({ key, modRevision }: KeyValue): Promise<string> {
  return `${key.subarray(0, keyBytesMax).toHex()}.${modRevision}.${(await hashOf(key)).toHex()}`;
}

/** The `cursor` query parameter of a list. */
export const cursor: Param<ParsedCursor | null> = {
  schema: base64.schema,
  absent: null,
  read: (value, name) => readCursor(base64.read(value, name) ?? new Uint8Array()),
};

function readCursor(bytes: Uint8Array): ParsedCursor {
  const match = cursorPattern.exec(utf8Text(bytes) ?? '');
  const [, kind, revision, mark, count, key, modRevision, hash] = match ?? [];
  if (kind === undefined || revision === undefined || key === undefined) {
    throw new Refusal('bad-request', 'invalid cursor; pass next_cursor from the previous page');
  }
  const beginning = Uint8Array.fromHex(key);
  return {
    kind: kind as CursorKind,
    revision: Number(revision),
    count: Number(count),
    order: (['asc', 'desc'] as const).find((order) => orderMarks[order] === mark),
    position: hash
      ? { beginning, modRevision: Number(modRevision), hash: Uint8Array.fromHex(hash) }
      : beginning,
  };
}

/** Returns the order of a page. Refuses one that differs from the order of its cursor. */
export function orderOf(requested: Order | null, ofCursor: Order | undefined): Order | null {
  if (requested && ofCursor && requested !== ofCursor)
    throw new Refusal('bad-request', `the cursor belongs to a list with order=${ofCursor}`);
  return ofCursor ?? requested;
}

/** The key that a fingerprint means, among those of the list. */
export async function findByFingerprint(
  call: Call,
  interval: Interval,
  revision: number,
  { beginning, modRevision, hash }: KeyFingerprint,
  options: ReadOptions,
): Promise<Uint8Array> {
  const request = create(RangeRequestSchema, {
    ...overlap(interval, withPrefix(beginning)),
    revision: BigInt(revision),
    minModRevision: BigInt(modRevision),
    maxModRevision: BigInt(modRevision),
    serializable: options.serializable,
    keysOnly: true,
  });
  const more = { withoutCount: true, options };
  const data = await sendRequest(call, prepareRange(request), RangeResponseSchema, more);
  for (const { key } of data.message.kvs) if (equalBytes(await hashOf(key), hash)) return key;
  throw new Refusal('bad-request', 'the cursor belongs to a different query');
}
