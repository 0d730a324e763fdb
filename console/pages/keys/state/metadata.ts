/** Workers KV's metadata is stored in a companion key, which the page presents as part of its key. */
import { metadataKeyOf, metadataOf } from '../../../../client/adapters/metadata.ts';
import { keyName, plainName } from '../../../core/names.ts';
import type { Item } from './wire.ts';

export const companionOf = (name: string): string => metadataKeyOf(plainName(name));

export const ownerOf = (companion: string): string =>
  keyName(companion.slice(0, companion.lastIndexOf('\0')));

/** Returns null if the key is missing or has no metadata, or if its companion is outdated. */
export function metadataIn(
  item: Item | null | undefined,
  companion: Item | null | undefined,
): unknown {
  if (!item?.bytes || !companion) return null;
  const text = () => companion.text ?? '';
  return metadataOf({ ...item, bytes: item.bytes }, { ...companion, text });
}

export const isSameMetadata = (a: unknown, b: unknown): boolean =>
  JSON.stringify(a) === JSON.stringify(b);
