/**
 * Applies QUORATE_BACKUP_KEYS to a destination. Only reads and writes change, so listings, pruning and erasure
 * need no key.
 */
import { joinBytes } from '../common/util/bytes.ts';
import type { Files } from './files.ts';
import { isPlainPart } from './format.ts';
import { damaged, decrypt, encrypt, envelopeIn, headBytesMax, isEncrypted } from './jwe.ts';
import { KeyError, keysName, noKey, parseKeys } from './keys.ts';
import { markerFolder } from './markers.ts';

/** A reader holds a whole encrypted part. Parts have a few MiB, so a larger file is not ours. */
const partBytesMax = 32 * 1024 * 1024;

export interface EncryptedFiles extends Files {
  /** The ID of the key that the file claims to need, `none` if it is unencrypted, or undefined if it is damaged. */
  keyIdIn(name: string): Promise<string | undefined>;
}

/**
 * The result inherits from `files`, because callers depend on its class and on `keepsVersions`. Its `read` and
 * `write` can throw KeyError, and `read` also BadSnapshot.
 */
export function withKeys(files: Files, list: string): EncryptedFiles {
  /** Saves a second request for a file that has been read. */
  const keyIds = new Map<string, string | undefined>();
  const readHead = async (name: string, pieces: AsyncIterator<Uint8Array>) => {
    const head = joinBytes(await take(pieces, headBytesMax));
    keyIds.set(name, isPlainPart(head) ? noKey : envelopeIn(head)?.kid);
    return head;
  };
  const overrides: Pick<EncryptedFiles, 'read' | 'write' | 'keyIdIn'> = {
    async write(name, data) {
      // A marker has no secret content, and a purge needs it even if the list is invalid.
      const [key = noKey] = name.startsWith(`${markerFolder}/`) ? [] : parseKeys(list);
      const stored = key === noKey ? data : await encrypt(key, name, data);
      await files.write(name, stored);
      return stored.length;
    },
    async *read(name) {
      const entries = parseKeys(list);
      const pieces = files.read(name)[Symbol.asyncIterator]();
      try {
        const head = await readHead(name, pieces);
        if (isEncrypted(head)) {
          // A file that is cut off at the limit fails its authentication.
          const keys = entries.filter((entry) => entry !== noKey);
          return yield await decrypt(keys, name, head, () => take(pieces, partBytesMax));
        }
        if (!entries.includes(noKey)) throw isPlainPart(head) ? unencrypted(name) : damaged(name);
        yield head;
        yield* { [Symbol.asyncIterator]: () => pieces };
      } finally {
        await pieces.return?.();
      }
    },
    async keyIdIn(name) {
      if (keyIds.has(name)) return keyIds.get(name);
      const pieces = files.read(name)[Symbol.asyncIterator]();
      await readHead(name, pieces).finally(() => pieces.return?.());
      return keyIds.get(name);
    },
  };
  return Object.assign(Object.create(files), overrides);
}

const unencrypted = (name: string) =>
  new KeyError(
    `${name} is not encrypted, so anyone who can write to the destination could have forged it; if you trust it, add ",${noKey}" to ${keysName}, and otherwise move it away`,
  );

/** Reads at least this many bytes, unless the file ends first. */
async function take(pieces: AsyncIterator<Uint8Array>, bytesMin: number): Promise<Uint8Array[]> {
  const taken: Uint8Array[] = [];
  for (let bytes = 0; bytes < bytesMin;) {
    const { done, value } = await pieces.next();
    if (done) break;
    taken.push(value);
    bytes += value.length;
  }
  return taken;
}
