/** Files in an R2 bucket that is bound to the Worker. */
import { NotSent } from '../common/protocol/not-sent.ts';
import { type File, type Files, type ListLimit, reasonOf, StorageError } from './files.ts';
import { readWithRetries, withRetries } from './retry.ts';

/**
 * R2 ends each error message with a code. These are internal error, bad digest, service unavailable,
 * client disconnect and too many requests. An error without a code is a lost connection.
 */
const transientCodes = new Set(['10001', '10037', '10043', '10054', '10058']);
const keysPerDelete = 1_000;

export class R2Files implements Files {
  private readonly bucket: R2Bucket;

  constructor(bucket: R2Bucket) {
    this.bucket = bucket;
  }

  async list(folder: string, start = '', limit?: ListLimit): Promise<File[]> {
    const found: File[] = [];
    const prefix = folder === '' ? start : `${folder}/${start}`;
    for (let cursor: string | undefined; ;) {
      const options = {
        prefix,
        ...(cursor ? { cursor } : limit?.after && { startAfter: limit.after }),
      };
      const page = await call(`list ${prefix}`, () => this.bucket.list(options));
      found.push(...page.objects.map(({ key: name, size: bytes }) => ({ name, bytes })));
      if (!page.truncated || limit?.isEnough(found)) return found;
      cursor = page.cursor;
    }
  }

  read(name: string): AsyncIterable<Uint8Array> {
    return readWithRetries(() => this.download(name));
  }

  async write(name: string, data: Uint8Array): Promise<void> {
    const sha256 = await crypto.subtle.digest('SHA-256', data as Uint8Array<ArrayBuffer>);
    await call(`write ${name}`, () => this.bucket.put(name, data, { sha256 }));
  }

  async remove(names: readonly string[]): Promise<void> {
    for (let at = 0; at < names.length; at += keysPerDelete) {
      const batch = names.slice(at, at + keysPerDelete);
      await call(`delete ${batch[0]}`, () => this.bucket.delete(batch));
    }
  }

  private async *download(name: string): AsyncGenerator<Uint8Array> {
    try {
      const object = await this.bucket.get(name);
      if (object === null) throw new StorageError(`${name} does not exist in the R2 bucket`);
      yield* object.body;
    } catch (error) {
      throw storageError(`read ${name}`, error);
    }
  }
}

function call<T>(action: string, request: () => Promise<T>): Promise<T> {
  return withRetries(() => request().catch((error) => Promise.reject(storageError(action, error))));
}

function storageError(action: string, error: unknown): StorageError {
  if (error instanceof StorageError) return error;
  const reason = reasonOf(error);
  const [, code] = /\((\d+)\)\s*$/.exec(reason) ?? [];
  const isTransient = code === undefined || transientCodes.has(code);
  const message = `could not ${action} in the R2 bucket: ${reason}`;
  return new StorageError(message, isTransient, !(error instanceof NotSent));
}
