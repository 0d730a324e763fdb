/** Converts the keys and items in `/v1` responses to the console's key names and items. */

import { base64Decode } from '@bufbuild/protobuf/wire';
import type { V1 } from '../../../../src/common/protocol/responses/v1.ts';
import { textOf } from '../../../../src/transfer/entry.ts';
import { keyName, nameOf, pathOf } from '../../../core/names.ts';
import type { Value } from '../../../formats/format.ts';

export type WireKey = Pick<WireItem, 'key' | 'key_encoding'>;

export type WireItem = V1['listedItem'];

/** A key as it is at some revision, with its value. */
export interface Item extends Value {
  /** The revision of the key's last change. */
  readonly revision: number;
  readonly createRevision: number;
  readonly version: number;
  readonly lease: string | null;
  /** The deadline that a TTL has set, in ISO 8601. */
  readonly expiresAt?: string | undefined;
}

const encoder = new TextEncoder();

export function nameIn({ key, key_encoding: encoding }: WireKey): string {
  return encoding === 'base64' ? nameOf(base64Decode(key)) : keyName(key);
}

/** Decodes a folder path or prefix. */
export function pathIn({ key, key_encoding: encoding }: WireKey): string {
  return encoding === 'base64' ? pathOf(base64Decode(key)) : key;
}

export function itemIn(wire: WireItem): Item {
  const { value, encoding } = wire;
  const isText = value !== undefined && encoding !== 'base64';
  const bytes = value === undefined ? null : isText ? encoder.encode(value) : base64Decode(value);
  return {
    name: nameIn(wire),
    revision: wire.mod_revision,
    createRevision: wire.create_revision,
    version: wire.version,
    lease: wire.lease,
    expiresAt: wire.expires_at,
    text: isText ? value : null,
    bytes,
    size: wire.size ?? bytes?.length ?? 0,
  };
}

/** Compares only the values, and ignores their keys and metadata. */
export function isSameValue(first: Value, second: Value): boolean {
  if (first.text !== null || second.text !== null) return first.text === second.text;
  const [a, b] = [first.bytes, second.bytes];
  return a !== null && b !== null && a.length === b.length && a.every((byte, at) => byte === b[at]);
}

/** Percent-encodes a key for a URL. This also works for binary keys. */
export const percentEncode = (bytes: Uint8Array): string => bytes.toHex().replace(/../g, '%$&');

/** Creates the item for a key that this page has written. */
export function itemOf(name: string, bytes: Uint8Array, revision: number): Item {
  const common = { name, revision, createRevision: revision, version: 1, lease: null };
  return { ...common, text: textOf(bytes), bytes, size: bytes.length };
}
