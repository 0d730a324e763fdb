/** A namespace during a move: writes go to Quorate, and reads of unmarked keys go to the old namespace. */

import { cursorOf, positionIn } from '../../../client/adapters/kv-cursor.ts';
import {
  type KvList,
  type KvListOptions,
  type KvNamespace,
  kvNamespace,
} from '../../../client/entries/kv.ts';
import { isCode } from '../../../client/errors.ts';
import type { Client, Txn } from '../../../client/index.ts';
import { encodeKey, sizeOf } from '../../../client/keys/item.ts';
import { endKeyOf, type MovePrefix, markerOf, moveWarning } from '../../common/keys/kv-move.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { compareBytes } from '../../common/util/bytes.ts';
import { hasRevision, readMove } from './state.ts';

interface OldNamespace extends Pick<KvNamespace, 'get' | 'list'> {
  getWithMetadata(key: string, type: 'text'): Promise<{ value: string | null; metadata: unknown }>;
}

interface Move {
  readonly db: Client;
  readonly prefix: string;
  readonly once?: boolean | undefined;
  readonly old: () => OldNamespace;
}

type Read = [names: string | string[], type?: string | { readonly type?: string | undefined }];

const listKeysMax = 1_000;
/** Workers KV throws for a longer key or prefix. */
const oldKeyBytesMax = 512;
/** Workers KV returns empty pages in place of expired keys, and each page takes several subrequests. */
const oldPagesMax = 8;
const checked = /* @__PURE__ */ perIsolate(() => new Set<string>());

/** Logs an unfinished move. Returns null if this isolate has already checked the binding. */
export function checkMove(binding: string, move: MovePrefix, connect: () => Client) {
  // An isolate can outlive a change of its variables.
  const id = `${move.isDestination}/${binding}`;
  if (checked().has(id)) return null;
  checked().add(id);
  return readMove(connect(), move).then(
    (state) => state === 'running' && console.warn(`quorate: ${moveWarning(move, state)}`),
    (error) => error?.retryable && checked().delete(id),
  );
}

export function movingNamespace(move: Move): KvNamespace {
  return {
    get: (...args: Read) => read(move, 'get', ...args),
    getWithMetadata: (...args: Read) => read(move, 'getWithMetadata', ...args),
    put: (name, value, options) => marking(move, name).put(name, value, options),
    delete: (name) => marking(move, name).delete(name),
    list: (options) => list(move, options ?? {}),
  } as KvNamespace;
}

/** Reads `keys`, and finds the names for which the old namespace still counts, at one revision. */
async function readState({ db, prefix }: Move, names: readonly string[], keys: string[] = []) {
  const markers = names.map((name) => markerOf(prefix, name));
  const [end, ...items] = await db.getMany([endKeyOf(prefix), ...markers, ...keys]);
  const unmarked = end ? [] : names.filter((_, index) => !items[index]);
  return { hasEnded: Boolean(end), unmarked, items: items.slice(names.length) };
}

async function read(
  move: Move,
  method: 'get' | 'getWithMetadata',
  ...[given, options]: Read
): Promise<unknown> {
  const { prefix, old } = move;
  let inherited: string[] = [];
  async function getMany(keys: string[]) {
    const { unmarked, items } = await readState(move, [given].flat().map(String), keys);
    const present = new Set(items.map((item) => item?.key));
    inherited = unmarked.filter(
      (name) =>
        !present.has(prefix + name) && sizeOf(name) <= oldKeyBytesMax && !/^\.\.?$/.test(name),
    );
    return items;
  }
  const reader = { getMany, get: async (key: string) => (await getMany([key]))[0] } as Client;
  // Without `cacheTtl`, the old value is as fresh as Workers KV allows.
  const type = typeof options === 'string' ? options : options?.type;
  const from = (kv: OldNamespace, names: string | string[]) =>
    (kv as Record<typeof method, (...args: unknown[]) => Promise<unknown>>)[method](names, type);
  const own = await from(kvNamespace(reader, { prefix }), given);
  if (!Array.isArray(given)) return inherited.length > 0 ? from(old(), given) : own;
  // Workers KV's bulk get is more limited than ours, so each key is read by itself.
  const results = own as Map<string, unknown>;
  const inherit = async (name: string) => {
    if (method === 'get') return results.set(name, await from(old(), name));
    const { value, metadata } = await old().getWithMetadata(name, type as 'text');
    return value !== null && results.set(name, { value, metadata });
  };
  await Promise.all(given.filter((name) => inherited.includes(String(name))).map(inherit));
  return results;
}

/** Returns a namespace whose write also marks the name. */
function marking(move: Move, name: string): KvNamespace {
  const { db, prefix, once } = move;
  async function txn(plain: Txn, options?: Parameters<Client['txn']>[1]) {
    const marker = { type: 'put', key: markerOf(prefix, name), value: '' } as const;
    const then = [...(plain.then ?? []), marker];
    try {
      // With `else`, the value would count twice toward the size of the request.
      const compare = [hasRevision(endKeyOf(prefix))];
      const response = await db.txn({ compare, then }, options);
      if (response.succeeded) return response;
    } catch (error) {
      // A full tenant refuses the marker, but can still delete a key that needs none.
      if (!isCode(error, 'space-quota')) throw error;
      if ((await readState(move, [name])).unmarked.length > 0) throw error;
    }
    return db.txn(plain, options);
  }
  return kvNamespace({ txn } as Client, { prefix, once });
}

const compareNames = (a: string, b: string) => compareBytes(encodeKey(a), encodeKey(b));

/** Merges both lists in byte order. The cursor is also valid for `kvNamespace`, after the move. */
async function list<M>(move: Move, options: KvListOptions): Promise<KvList<M>> {
  const kv = kvNamespace(move.db, { prefix: move.prefix });
  const given = Math.trunc(options.limit ?? 0);
  const limit = given > 0 ? given : listKeysMax;
  const prefix = options.prefix ?? '';
  if (limit > listKeysMax || sizeOf(String(prefix)) > oldKeyBytesMax) return kv.list(options);
  if ((await readState(move, [])).hasEnded) return kv.list(options);
  let [after, oldCursor = null] = options.cursor ? positionIn(options.cursor) : [''];
  const keys: KvList<M>['keys'] = [];
  // One more key shows whether the list is complete.
  const page = { prefix, limit: Math.min(listKeysMax, Math.max(limit + 1, 100)) };
  const incomplete = (): KvList<M> => {
    return { keys, list_complete: false, cursor: cursorOf([after, oldCursor]), cacheStatus: null };
  };
  for (let count = 0; count < oldPagesMax; count += 1) {
    const old: KvList<M> = await move.old().list({ ...page, cursor: oldCursor });
    const unseen = old.keys.filter(({ name }) => compareNames(name, after) > 0);
    const names = unseen.map(({ name }) => name).filter((name) => !name.includes('\0'));
    // Markers are read first. Otherwise, a key that is copied between the two reads would be in neither list.
    const unmarked = new Set((await readState(move, names)).unmarked);
    const own = await kv.list<M>({ ...page, cursor: after && cursorOf([after]) });
    for (const { name } of own.keys) unmarked.delete(name);
    // Both lists are known up to this name.
    const [last] = [{ ...old, keys: unseen }, own]
      .flatMap((known) => (known.list_complete ? [] : (known.keys.at(-1)?.name ?? after)))
      .sort(compareNames);
    const merged = [...own.keys, ...unseen.filter(({ name }) => unmarked.has(name))]
      .filter(({ name }) => last === undefined || compareNames(name, last) <= 0)
      .sort((a, b) => compareNames(a.name, b.name));
    for (const key of merged) {
      if (keys.length === limit) return incomplete();
      keys.push(key);
      after = key.name;
    }
    if (last === undefined) return { keys, list_complete: true, cacheStatus: null };
    after = last;
    if (!old.list_complete && last === (unseen.at(-1)?.name ?? last)) oldCursor = old.cursor;
  }
  return incomplete();
}
