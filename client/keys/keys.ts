/**
 * Reads, writes, lists and transactions. Both a client and a lock have these methods; a lock's
 * writes are fenced.
 */

import { type Failure, invalid, isCode, QuorateError } from '../errors.ts';
import { readOptions } from '../read-options.ts';
import { textOf } from '../transaction/keys.ts';
import { transact } from '../transaction/run.ts';
import type { Transaction } from '../transaction/types.ts';
import { type ApiRequest, asWrite, type CallOptions, type Calls } from '../transport/calls.ts';
import { within } from '../transport/deadline.ts';
import { embeddedStore, type RevisionHint, revisionHint } from '../transport/embedded-store.ts';
import { amended } from '../transport/failures.ts';
import {
  pathOf,
  queryOf,
  type Range,
  type ReadOptions,
  rangeQuery,
  rangeRules,
  readQuery,
  refuseEmptyBounds,
  refuseLostBound,
} from '../transport/query.ts';
import { requestJson } from '../transport/request-json.ts';
import { historyReplaced, SameTenant } from '../transport/same-tenant.ts';
import { inSession } from '../transport/session-reads.ts';
import type { Shape } from '../transport/shape.ts';
import { type Duration, wireTtl } from '../util/time.ts';
import { Conflict } from './conflict.ts';
import {
  type Counter,
  counterOf,
  counterShape,
  type WireCounter,
  wireIncrement,
} from './counter.ts';
import {
  encodeKey,
  encodeValue,
  Item,
  itemShape,
  type Key,
  refuseLarge,
  type Value,
  valueBytesMax,
  type WireItem,
} from './item.ts';
import {
  type GetManyOptions,
  type IncrementOptions,
  keyRules,
  type PutOptions,
  type UpdateOptions,
  type WriteOptions,
} from './key-options.ts';
import {
  countKeys,
  failedList,
  type List,
  type ListOptions,
  type ListRange,
  listRules,
  readRange,
  startList,
} from './list.ts';
import { encodeForSchema } from './read-back.ts';
import type { InputOf, MaybeTyped, Schema } from './schema.ts';
import {
  checkedTxn,
  isRead,
  resultOf,
  stepsOf,
  type Txn,
  type TxnResponse,
  txnOperationsMax,
  txnShape,
  type WireTxnResult,
  wireOf,
} from './txn.ts';
import { itemOf } from './typed.ts';
import { encodeTyped, explainMismatch } from './typed-write.ts';
import { type UpdateTarget, update } from './update.ts';

export interface PutResult {
  /** The revision of this write. */
  readonly revision: number;
  /** Whether the key did not exist before. */
  readonly created: boolean;
  /** The ID of the lease that `ttl` has created. */
  readonly lease?: string;
  /** The deadline that `ttl` has set. */
  readonly expiresAt?: Date;
}

export type WirePutResult = Omit<PutResult, 'expiresAt'> & { readonly expires_at?: string };

type WriteRequest = Pick<ApiRequest, 'method' | 'path'> & {
  readonly body?: string | Uint8Array;
  readonly shape: Shape;
};

// If this were exported, a program's own declarations would refer to it, but the package has no path to it.
type TxnOptions = Omit<WriteOptions, 'ifRevision'>;

/** A `Conflict` omits values that are larger than this. */
const conflictBytesMax = 16_384;
/** How often a bulk get starts again after a compaction. A full tenant compacts even its last revisions. */
const compactionsMax = 3;
const txnBytesMax = 4 * 1024 * 1024;

export class Keys {
  protected readonly calls: Calls;
  /** The default of `get`, `list` and `count`. Only a client sets it, because a lock's reads need the current state. */
  protected consistency: ReadOptions['consistency'];
  private readonly fence: Readonly<Record<string, string>>;

  constructor(calls: Calls, fence: Readonly<Record<string, string>> = {}) {
    this.calls = calls;
    this.fence = fence;
  }

  /**
   * With `schema`, the value is parsed and validated, and the item's `value` is the schema's
   * output.
   */
  get<T>(key: Key, options: ReadOptions & { readonly schema: Schema<T> }): Promise<Item<T> | null>;
  /**
   * Returns the key's item, or null if the key does not exist.
   *
   * @example
   * const item = await db.get('users/ann');
   * if (item) console.log(item.json(), item.revision);
   */
  get(key: Key, options?: ReadOptions): Promise<Item | null>;
  async get(key: Key, options: ReadOptions & MaybeTyped = {}): Promise<Item<unknown> | null> {
    options = readOptions('get', options, keyRules.get);
    const chosen = this.calls.begin({
      ...options,
      consistency: options.consistency ?? this.consistency,
    });
    const wire = await inSession(this.calls, { key }, chosen, (all) => this.read(key, all));
    if (!wire) return null;
    return options.schema ? within(chosen, itemOf(wire, options.schema)) : new Item(wire);
  }

  /**
   * With `schema`, the values are parsed and validated, and each item's `value` is the schema's
   * output.
   */
  getMany<T>(
    keys: readonly Key[],
    options: GetManyOptions & { readonly schema: Schema<T> },
  ): Promise<(Item<T> | null)[]>;
  /**
   * Reads any number of keys at one revision. Returns their items in order, with null for a missing
   * key. The read is always linearizable.
   *
   * @example
   * const [ann, bob] = await db.getMany(['users/ann', 'users/bob']);
   */
  getMany(keys: readonly Key[], options?: GetManyOptions): Promise<(Item | null)[]>;
  async getMany(
    keys: readonly Key[],
    options: GetManyOptions & MaybeTyped & RevisionHint = {},
  ): Promise<(Item<unknown> | null)[]> {
    options = readOptions('getMany', options, keyRules.getMany);
    if (!Array.isArray(keys)) throw invalid('the keys must be an array');
    let { schema, revision, timeout, signal } = options;
    const limits = this.calls.begin({ timeout, signal, [revisionHint]: options[revisionHint] });
    let items: (Item | null)[] = [];
    // Each request deletes only its own overdue keys, so the first one's revision may still have others.
    // A pass that may have read one is `stale`, and is repeated once at the newest revision.
    let pass: 'first' | 'stale' | 'last' = revision ? 'last' : 'first';
    let compactions = 0;
    let tenant = new SameTenant();
    for (let count = txnOperationsMax; items.length < keys.length;) {
      const then = keys
        .slice(items.length, items.length + count)
        .map((key) => ({ type: 'get', key, revision }) as const);
      try {
        const response = await this.sendTxn({ then }, limits);
        if (tenant.differs(response.tenant_id)) throw historyReplaced();
        const results = response.results.map(resultOf);
        revision ||= response.revision;
        const page = then.map((_, i) => (results[i] as { item: Item | null }).item);
        items.push(...page);
        if (pass === 'first' && response.revision > revision && page.some((item) => item?.lease))
          pass = 'stale';
        if (pass === 'stale' && items.length === keys.length) {
          items = [];
          revision = response.revision;
          pass = 'last';
        }
      } catch (error) {
        const isGone = isCode(error, 'compacted') || isCode(error, 'history-replaced');
        if (isGone && !options.revision && ++compactions <= compactionsMax) {
          items = [];
          revision = undefined;
          pass = 'first';
          tenant = new SameTenant();
        } else if (isCode(error, 'reply-too-large') && then.length > 1)
          count = Math.ceil(then.length / 4);
        else throw error;
      }
    }
    return within(limits, Promise.all(items.map((item) => item && itemOf(item.toJSON(), schema))));
  }

  /** With `schema`, the value is written only if it matches, and is stored with the schema's defaults. */
  put<S extends Schema<unknown>>(
    key: Key,
    value: InputOf<S>,
    options: PutOptions & { readonly schema: S },
  ): Promise<PutResult>;
  /**
   * Creates or overwrites a key. A put without `ttl` or `lease` removes the TTL that the key had.
   *
   * @example
   * const { revision } = await db.put('sessions/1', { user: 'ann' }, { ttl: '30m' });
   * await db.put('sessions/1', { user: 'bob' }, { ifRevision: revision }); // or throws Conflict
   */
  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>;
  async put(key: Key, given: unknown, options: PutOptions & MaybeTyped = {}): Promise<PutResult> {
    options = readOptions('put', options, keyRules.put);
    const { ttl, lease, schema } = options;
    if (lease === 'keep' && ttl !== undefined)
      throw invalid("put() cannot combine lease: 'keep' with a ttl; omit one of them");
    const leaseId = typeof lease === 'object' ? lease.id : lease;
    const query = queryOf({
      ttl: ttl && wireTtl(ttl),
      lease: lease === 'keep' ? undefined : leaseId,
    });
    this.mayWrite(key);
    const limits = this.calls.begin(options);
    const what = `the value of ${key}`;
    const { body, defaults } = schema
      ? await within(limits, encodeTyped(schema, given, encodeForSchema(given, what), what))
      : { body: encodeValue(given as Value, what), defaults: [] };
    const request = { method: 'PUT', path: pathOf(key, query), body, shape: putShape } as const;
    // A key that must not exist has no lease to keep.
    const written =
      lease === 'keep' && options.ifRevision !== 0
        ? this.putKeepingLease(key, body, limits)
        : this.writeKey<WirePutResult>(key, limits, request).then(putResultOf);
    return written.catch((error) => {
      throw explainMismatch(error, defaults);
    });
  }

  /** The route of a single key cannot keep a lease, so this sends a transaction. */
  private async putKeepingLease(
    key: Key,
    value: string | Uint8Array,
    options: WriteOptions,
  ): Promise<PutResult> {
    refuseLarge(value, valueBytesMax, 'value-too-large');
    const { ifRevision, once = this.calls.settings.once } = options;
    const then = [{ type: 'put', key, value, lease: 'keep' }] as const;
    if (ifRevision === undefined) {
      const { revision } = await this.sendTxn({ then }, options).catch((error) => {
        if (!isCode(error, 'key-not-found')) throw error;
        const message = `key-not-found: ${textOf(key)} is missing or has expired, so it has no lease to keep; to create it, omit lease: 'keep'`;
        throw new QuorateError(amended(error, { message }));
      });
      return { revision, created: false };
    }

    const end = Uint8Array.of(...encodeKey(key), 0);
    const txn: Txn = {
      compare: [{ key, target: 'mod_revision', value: ifRevision }],
      then,
      else: [{ type: 'list', start: key, end, keys_only: true }],
    };
    const response = await this.sendTxn(txn, { ...options, once: once || true });
    if (response.succeeded) return { revision: response.revision, created: false };
    const [found] = response.results;
    const current_revision = (found?.type === 'list' && found.items?.[0]?.mod_revision) || 0;
    const code = 'precondition-failed';
    const message = `${code}: ${textOf(key)} no longer has the revision ${ifRevision}; read it again`;
    const failure = { code, status: 412, message, details: { current_revision } } as const;
    throw await this.conflict(key, failure, options);
  }

  /**
   * Gives a key a new TTL and revision, and keeps its value. Returns null if the key does not
   * exist.
   *
   * @example
   * const isAlive = (await db.touch('sessions/1', { ttl: '30m' })) !== null;
   */
  async touch(
    key: Key,
    options: WriteOptions & { readonly ttl: Duration },
  ): Promise<PutResult | null> {
    options = readOptions('touch', options, keyRules.touch);
    this.mayWrite(key);
    const request = {
      method: 'POST',
      path: pathOf(key, '', 'touch'),
      body: JSON.stringify({ ttl: wireTtl(options.ttl) }),
      shape: putShape,
    } as const;
    return this.writeKey<WirePutResult>(key, options, request).then(putResultOf, nullIfMissing);
  }

  /**
   * Atomically adds to the integer in a key, with one request. A key that does not exist counts as
   * 0.
   *
   * @example
   * const { value, exceeded } = await db.increment('rate/ann', { ttl: '1m', max: 100 });
   */
  async increment(key: Key, options: IncrementOptions = {}): Promise<Counter> {
    options = readOptions('increment', options, keyRules.increment);
    this.mayWrite(key);
    const request = {
      method: 'POST',
      path: pathOf(key, '', 'increment'),
      // The service handles an empty body faster.
      body: JSON.stringify(wireIncrement(options)).replace('{}', ''),
      shape: counterShape,
    } as const;
    return counterOf(await this.write<WireCounter>(options, request));
  }

  /**
   * Deletes a key or a range. `deleted` is the number of deleted keys, which may be 0.
   *
   * @example
   * await db.delete('users/ann');
   * const { deleted } = await db.delete({ prefix: 'sessions/' });
   */
  async delete(
    what: Key | Exclude<Range, { key: Key }>,
    options: WriteOptions = {},
  ): Promise<{ readonly deleted: number; readonly revision: number }> {
    if (typeof what !== 'object' || !what || ArrayBuffer.isView(what))
      return this.writeKey(what, readOptions('delete', options, keyRules.delete), {
        method: 'DELETE',
        path: pathOf(what, ''),
        shape: deletedShape,
      });
    options = readOptions('delete', options, keyRules.delete);
    if (options.ifRevision !== undefined) throw invalid('ifRevision works only with a single key');
    const range = readOptions('delete', what as Range, rangeRules);
    refuseLostBound(range);
    refuseEmptyBounds(range);
    const path = `/v1/kv?${rangeQuery(range)}`;
    return this.write(options, { method: 'DELETE', path, shape: deletedShape });
  }

  /**
   * With `schema`, the values are parsed and validated, and each item's `value` is the schema's
   * output.
   */
  list<T>(
    range: ListRange,
    options: Omit<ListOptions, 'keysOnly' | 'valueBytes'> & { readonly schema: Schema<T> },
  ): Promise<List<T>> & AsyncIterable<Item<T>>;
  /**
   * Reads keys at one revision. Await the result to get all of them, or iterate over it with `for
   * await` to hold only one page in memory at a time. Throws `compacted` if that revision is
   * compacted meanwhile.
   *
   * @example
   * const { items, cursor } = await db.list({ prefix: 'users/' }, { limit: 50 });
   * for await (const item of db.list({ prefix: 'users/', start: 'users/m' })) console.log(item.key);
   */
  list(range: ListRange, options?: ListOptions): Promise<List> & AsyncIterable<Item>;
  list(
    range: ListRange,
    options: ListOptions & MaybeTyped = {},
  ): Promise<List<unknown>> & AsyncIterable<Item<unknown>> {
    try {
      const keys = readRange('list', range);
      options = readOptions('list', options, listRules);
      const { consistency = this.consistency } = options;
      return startList(this.calls, keys, { ...options, consistency });
    } catch (error) {
      return failedList(error);
    }
  }

  /**
   * Returns the number of keys in a range, with one request that transfers none of them.
   *
   * @example
   * const users = await db.count({ prefix: 'users/' });
   */
  async count(range: ListRange, options: ReadOptions = {}): Promise<number> {
    const keys = readRange('count', range);
    options = readOptions('count', options, keyRules.count);
    const { consistency = this.consistency } = options;
    return countKeys(this.calls, keys, { ...options, consistency });
  }

  /**
   * With `schema`, `change` receives the schema's output, and its result is validated and stored as
   * by `put`. Top-level fields that the schema omits are kept, and a change that would lose a
   * deeper one throws.
   */
  update<T, S>(
    key: Key,
    change: (value: T | undefined) => InputOf<S> | undefined | Promise<InputOf<S> | undefined>,
    options: Omit<UpdateOptions, 'as'> & { readonly schema: S & Schema<T> },
  ): Promise<T | undefined>;
  /**
   * Atomically replaces a value with the result of `change`. If another client writes the key
   * first, `change` is called again. It receives undefined if the key does not exist, and can
   * return undefined to leave the key unchanged. The key keeps its Workers KV metadata, and its lease
   * unless `ttl` is given. Returns the value that is now stored.
   *
   * Calls that compete for the key take turns, as transactions do. If conflicts use up its time, the call throws
   * `precondition-failed` with the key in `details.key`, and has written nothing.
   *
   * @example
   * const cart = await db.update<string[]>('carts/ann', (items = []) => [...items, 'tea']);
   */
  update<T>(
    key: Key,
    change: (value: T | undefined) => T | undefined | Promise<T | undefined>,
    options?: UpdateOptions,
  ): Promise<T | undefined>;
  async update(
    key: Key,
    change: (value: unknown) => unknown,
    options: UpdateOptions & MaybeTyped = {},
  ): Promise<unknown> {
    this.mayWrite(key);
    options = readOptions('update', options, keyRules.update);
    const { as = 'json', schema, timeout, signal, ttl } = options;
    // These throw before anything is read.
    encodeKey(key);
    if (typeof ttl === 'string') wireTtl(ttl);
    const limits = this.calls.begin({ timeout: timeout || undefined, signal });
    const target: UpdateTarget = {
      calls: this.calls,
      key,
      send: (txn, turn) => this.sendTxn(txn, { ...limits, ...turn }),
    };
    return update(target, { change, as, schema, ttl }, limits);
  }

  /**
   * Atomically runs the operations in `then` if all conditions in `compare` are true, and those in
   * `else` otherwise. It takes one request. `succeeded` reports which branch ran, and `results` has
   * one entry for each of its operations.
   *
   * @example
   * const { succeeded, results } = await db.txn({
   *   compare: [{ key: 'usernames/sam', target: 'version', value: 0 }], // the key does not exist
   *   then: [{ type: 'put', key: 'usernames/sam', value: 'u1' }],
   *   else: [{ type: 'get', key: 'usernames/sam' }],
   * });
   */
  async txn(txn: Txn, options: TxnOptions = {}): Promise<TxnResponse> {
    options = readOptions('txn', options, keyRules.txn);
    if (typeof txn === 'function')
      throw invalid('txn() needs comparisons and operations; pass a function to transaction()');
    const body = checkedTxn(txn);
    const { results, tenant_id: _, ...response } = await this.sendTxn(body, options);
    return { ...response, results: results.map(resultOf) };
  }

  /**
   * Runs `work` as if no other client were active, and returns its result. Its writes take effect
   * together when it returns, and not at all if it throws. After a conflict, `work` runs again.
   * `timeout` and `signal` cover all runs.
   *
   * A transaction that only reads runs again only if its revision was compacted, or if a key with a TTL or lease
   * has disappeared meanwhile.
   *
   * The client pauses for up to a second between runs. The leader then delays the first read until the callers
   * ahead of it have committed. A caller that dies during its turn delays the others by a second, and so can a call
   * of `db.update` inside `work`.
   *
   * Each conflict passes a `retry` event to `onEvent`. That event's `error`, like a thrown `txn-conflict`, has a
   * key that changed in `details.key`. That field may be absent if the transaction has read very many or very long
   * keys.
   *
   * A transaction takes one request for the reads that start together, as in `Promise.all`, and one for its writes.
   * Each read that waits for an earlier one adds a request, or two if it returns a key with a TTL or lease while
   * the tenant is changing. A `create` that fails adds one, which reads the existing item. A request carries up to
   * 128 reads, and a key that was already read or listed needs none.
   *
   * Each commit, even a failed one, counts as an idempotent write. If its response is lost, the client resends only
   * the commit, which takes effect once. If no retry gets the stored response, or the tenant may have forgotten it,
   * the outcome is `unknown`.
   *
   * A token needs permission only for the keys and ranges that the transaction uses, unless it queries.
   *
   * @example
   * await db.transaction(async (tx) => {
   *   if (await tx.get('payments/17')) return;
   *   tx.increment('credits/ann', { by: -30, min: 0 });
   *   tx.put('payments/17', { amount: 30 });
   * });
   */
  transaction<T>(work: (tx: Transaction) => T | Promise<T>, options: CallOptions = {}): Promise<T> {
    const target = {
      calls: this.calls,
      // The service adds two comparisons for a fence.
      countMax: txnOperationsMax - (this.fence['kv-fence'] ? 2 : 0),
      send: (txn: Txn, limits: TxnOptions) => this.sendTxn(txn, limits),
      conflict: this.conflict.bind(this),
      mayWrite: (key: Key) => this.mayWrite(key),
    };
    return transact(target, work, options);
  }

  /** Only a transaction's commit has `calls`, the steps of client/scheduled/steps.ts. */
  private async sendTxn(
    { calls, ...txn }: Txn & { readonly calls?: readonly object[] },
    options: TxnOptions,
  ): Promise<WireTxnResult> {
    const body = requestJson(calls ? { txn: wireOf(txn), calls } : wireOf(txn));
    refuseLarge(body, txnBytesMax, 'txn-too-large');
    const steps = stepsOf(txn);
    for (const step of steps)
      if (step.type === 'put' || step.type === 'increment') this.mayWrite(step.key);
    const request = { method: 'POST', ...this.routeOfTxn(calls), body, shape: txnShape } as const;
    // A lock fences only its writes.
    if (!calls && steps.every(isRead))
      return this.calls.json({ ...request, kind: 'read', options });
    const { once = this.calls.settings.once || Boolean(txn.compare?.length) } = options;
    try {
      return await this.calls.json({ ...request, ...asWrite(once, this.fence), options });
    } catch (error) {
      if (!once || !isCode(error, 'reply-too-large')) throw error;
      // The service stores at most 16 KiB of values for a retry.
      const message = `${error.message}; read large values in another call, or pass once: false`;
      throw new QuorateError(amended(error, { message }));
    }
  }

  private routeOfTxn(calls: readonly object[] | undefined): Pick<ApiRequest, 'path' | 'binding'> {
    if (!calls) return { path: '/v1/txn' };
    const binding = embeddedStore(this.calls.settings.binding)?.procedures;
    if (binding) return { path: '/commit', binding };
    const code = 'permission-denied';
    const message = `${code}: only a client from openTenant() can use scheduled calls in a transaction; a URL, a service binding, a token or a grant cannot, so call a procedure in the Worker that exports RaftNode`;
    throw new QuorateError({ code, status: 403, message });
  }

  /** Throws if writing this key is not allowed. */
  protected mayWrite(_key: Key): void {}

  private write<T>(options: WriteOptions, request: WriteRequest): Promise<T> {
    refuseLarge(request.body ?? '', valueBytesMax, 'value-too-large');
    const { ifRevision, once = this.calls.settings.once } = options;
    const headers = { ...this.fence, ...conditionOf(ifRevision) };
    const write = asWrite(once || ifRevision !== undefined, headers);
    return this.calls.json({ ...request, ...write, options });
  }

  /** Turns a failed precondition into a `Conflict` that includes the key's current item. */
  private async writeKey<T>(key: Key, given: WriteOptions, request: WriteRequest): Promise<T> {
    const options = this.calls.begin(given);
    try {
      return await this.write<T>(options, request);
    } catch (error) {
      if (!isCode(error, 'precondition-failed')) throw error;
      throw await this.conflict(key, error, options);
    }
  }

  private async conflict(key: Key, failure: Failure, options: CallOptions): Promise<Conflict> {
    const limits = { ...options, timeout: '5s' } as const;
    const current = await this.read(key, limits, { bytesMax: conflictBytesMax }).catch(
      () => undefined,
    );
    return new Conflict(failure, current && new Item(current));
  }

  /**
   * Returns null if the key does not exist, and undefined if the response is larger than
   * `bytesMax`.
   */
  private async read(key: Key, options: ReadOptions, more?: Pick<ApiRequest, 'bytesMax'>) {
    const path = pathOf(key, readQuery(options));
    return this.calls
      .read<WireItem | undefined>(path, itemShape, options, more)
      .catch(nullIfMissing);
  }
}

function conditionOf(ifRevision: number | undefined): Record<string, string> {
  if (ifRevision === undefined) return {};
  return ifRevision === 0 ? { 'if-none-match': '*' } : { 'if-match': `"${ifRevision}"` };
}

function nullIfMissing(error: unknown): null {
  if (isCode(error, 'key-not-found')) return null;
  throw error;
}

function putResultOf({ expires_at, ...rest }: WirePutResult): PutResult {
  return expires_at ? { ...rest, expiresAt: new Date(expires_at) } : rest;
}

const putShape = { revision: 'number', created: 'boolean' };
const deletedShape = { revision: 'number', deleted: 'number' };
