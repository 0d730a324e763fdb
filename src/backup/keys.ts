/** The operator's list of keys for backups. The first entry encrypts, and all entries decrypt. */
import { base64Decode } from '@bufbuild/protobuf/wire';
import { sha256 } from '@noble/hashes/sha2.js';
import { keyListIn, settings } from '../common/settings/settings.ts';
import { StorageError } from './files.ts';

export const keysName = settings.backupKeys.name;
/** Stands for unencrypted files, both in the list and in place of a key's ID. */
export const noKey = 'none';
const invalidList = `${keysName} is invalid: expected ${settings.backupKeys.expected}`;

export interface Key {
  /** The first 16 hex digits of the key's SHA-256. Only this may be shown or stored. */
  readonly id: string;
  readonly bytes: Uint8Array<ArrayBuffer>;
}

/** The list is invalid, or does not fit a file. That file may be intact, so an older backup is no remedy. */
export class KeyError extends StorageError {}

/** An empty list is like `none`. Throws KeyError. */
export function parseKeys(list: string): (Key | typeof noKey)[] {
  const entries = list === '' ? [noKey] : keyListIn(list);
  if (entries === 'invalid') throw new KeyError(invalidList);
  return entries.map((entry) => {
    if (entry === noKey) return noKey;
    const bytes = base64Decode(entry) as Key['bytes'];
    return { id: sha256(bytes).subarray(0, 8).toHex(), bytes };
  });
}

/** The ID of the key that encrypts, if the list is valid and begins with a key. */
export function keyIdOf(list: string): string | undefined {
  const [first] = keyListIn(list) === 'invalid' ? [] : parseKeys(list);
  return first === noKey ? undefined : first?.id;
}

/** Returns why no backup may be taken, if the previous one was encrypted with `previousId`. */
export function keyProblem(list: string, previousId: string | undefined): string | undefined {
  if (list !== '') return keyListIn(list) === 'invalid' ? invalidList : undefined;
  return (
    previousId &&
    `earlier backups were encrypted with the key ${previousId}, but ${keysName} is not set; set it again, or set it to ${noKey} to turn encryption off`
  );
}
