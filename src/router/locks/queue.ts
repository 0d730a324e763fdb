/**
 * Waits for a lock as etcd's concurrency package does. The client puts a key of its own, then waits
 * until the key before it is deleted, and repeats that until no key comes before its own. Each
 * client waits for one key, so a release wakes one client.
 *
 * A client that has waited reads again before it holds the lock, because its own key or lease may
 * have ended meanwhile.
 */

import { create } from '@bufbuild/protobuf';
import { checkTxn } from '../../common/etcd/checks.ts';
import { LeaseKeepAliveRepliesSchema } from '../../common/gen/member_pb.js';
import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import {
  RangeRequestSchema,
  RangeResponseSchema,
  type RequestOp,
  type ResponseHeader,
  ResponseHeaderSchema,
  type TxnRequest,
  TxnRequestSchema,
  type TxnResponse,
  TxnResponseSchema,
} from '../../common/gen/rpc_pb.js';
import { isEtcdErrorName } from '../../common/protocol/errors.ts';
import { sleep } from '../../common/runtime/clock.ts';
import { confirmedError } from '../../control/tenants/refusal.ts';
import { prepareRange, prepareRead, prepareWrite } from '../../group/prepare.ts';
import type { WatchSession } from '../../group/watch/session.ts';
import { compareOf, deleteOp, putOp, readOp } from '../txn-parts.ts';
import {
  type Caller,
  RequestFailed,
  readWithRetry,
  sendRequest,
  WaitOver,
  withWatchSession,
} from './caller.ts';
import { firstOf, keyOf, lastBefore, type Prefix } from './keys.ts';

/**
 * The delays between attempts to leave the queue, for example while the group has no leader. After
 * the last attempt, the key remains until its lease expires.
 */
const leaveRetryDelaysMs = [100, 300, 900, 2_700] as const;

/** One client's entry in the queue. It holds the lock when no key of the prefix is older. */
export interface QueueEntry {
  readonly prefix: Prefix;
  readonly key: Uint8Array;
  readonly lease: bigint;
  /** The fencing token: later holders have a larger one. */
  readonly createRevision: bigint;
  /**
   * The last change of the key that this call knows of. Another call that comes with the same lease
   * makes one more change.
   */
  readonly changeRevision: bigint;
  /** The header of the transaction that added this entry. */
  readonly entered: ResponseHeader;
  /** The header of the response which confirmed that this entry holds the lock. */
  readonly header: ResponseHeader;
}

export interface LockRequest {
  readonly prefix: Prefix;
  readonly lease: bigint;
  readonly value: Uint8Array;
}

/**
 * `before` is the key's previous state, if it already existed. `isFirst` is true if the entry holds
 * the lock.
 */
interface Entered {
  readonly entry: QueueEntry;
  readonly before: KeyValue | null;
  readonly isFirst: boolean;
  /** True if other clients may have been queued when the entry was added, or have queued since. */
  readonly hasWaited: boolean;
}

/**
 * Resolves with the entry once it holds the lock. Before it throws RequestFailed or WaitOver, it
 * tries to leave the queue.
 *
 * `onExisting` is called if the key already existed. It may change the value, and then returns the
 * revision of that change.
 */
export async function acquire(
  caller: Caller,
  request: LockRequest,
  onExisting: (entry: QueueEntry, kv: KeyValue) => Promise<bigint | null> = async () => null,
): Promise<QueueEntry> {
  const { entry: entered, before, isFirst, hasWaited } = await enter(caller, request);
  let entry = entered;
  try {
    if (before !== null) {
      const changeRevision =
        (await onExisting(entry, before)) ??
        (hasWaited ? await claim(caller, entry) : before.modRevision);
      if (changeRevision === null) return acquire(caller, request, onExisting);
      entry = { ...entry, changeRevision };
    }
    if (isFirst) return entry;
    await withWatchSession(caller, (session, closeReason) =>
      waitUntilFirst(caller, entry, session, closeReason),
    );
    const held = await confirmHeld(caller, entry);
    // The client may have disconnected during that request, and nobody else would release the lock.
    if (caller.signal?.aborted) throw new WaitOver('gone');
    return held;
  } catch (error) {
    // Otherwise the clients behind it would wait for a key that nobody deletes.
    await leaveWithRetry(caller, entry);
    throw error;
  }
}

/**
 * Retries are harmless, because the key is deleted only if its create revision matches. The key
 * stays if another call has reused the lease meanwhile, because that call may hold the lock.
 */
async function leaveWithRetry(caller: Caller, entry: QueueEntry): Promise<void> {
  for (const waitMs of leaveRetryDelaysMs) {
    try {
      await leave(caller, entry);
      return;
    } catch (error) {
      ignoreRequestFailure(error);
    }
    await sleep(waitMs);
  }
  await leave(caller, entry).catch(ignoreRequestFailure);
}

/** Acquires the lock only if nobody holds it or waits for it. Otherwise returns null. */
export async function tryAcquire(caller: Caller, request: LockRequest): Promise<QueueEntry | null> {
  const { prefix, lease, value } = request;
  const txn = create(TxnRequestSchema, {
    // This compare is also true if the prefix has no keys at all.
    compare: [compareOf(prefix.key, 'createRevision', 0n, { rangeEnd: prefix.rangeEnd })],
    success: [putOp({ key: keyOf(prefix, lease), value, lease })],
  });
  const response = await commit(caller, txn);
  return response.succeeded ? entryOf(request, response, revisionOf(response)) : null;
}

/** Leaves the queue by deleting the entry's key, unless another call has taken the key over. */
export async function leave(
  caller: Caller,
  entry: Pick<QueueEntry, 'key' | 'createRevision'> & Partial<Pick<QueueEntry, 'changeRevision'>>,
): Promise<{ readonly wasThere: boolean; readonly header: ResponseHeader }> {
  const response = await changeOwn(caller, entry, deleteOp({ key: entry.key }));
  return { wasThere: response.succeeded, header: headerOf(response) };
}

/** Replaces the value of an entry's key. Returns null if the key no longer exists. */
export async function replaceValue(
  caller: Caller,
  { key, createRevision, lease }: Pick<QueueEntry, 'key' | 'createRevision' | 'lease'>,
  value: Uint8Array,
): Promise<ResponseHeader | null> {
  const response = await changeOwn(caller, { key, createRevision }, putOp({ key, value, lease }));
  return response.succeeded ? headerOf(response) : null;
}

export interface Holder {
  readonly kv: KeyValue | null;
  readonly header: ResponseHeader;
}

export async function holderOf(caller: Caller, prefix: Prefix): Promise<Holder> {
  const { kvs, header } = await sendRequest(
    caller,
    prepareRange(firstOf(prefix)),
    RangeResponseSchema,
  );
  return { kv: kvs[0] ?? null, header: headerOf({ header }) };
}

/** Renews a lease. Returns its remaining seconds, or 0 if it does not exist. */
export async function keepAlive(caller: Caller, lease: bigint): Promise<number> {
  const prepared = prepareRead({ case: 'leaseKeepAlive', value: { ids: [lease] } });
  const { responses, error } = await readWithRetry(caller, prepared, LeaseKeepAliveRepliesSchema);
  if (isEtcdErrorName(error)) throw new RequestFailed(error, false, '');
  return Number(responses[0]?.TTL ?? 0n);
}

async function enter(caller: Caller, request: LockRequest): Promise<Entered> {
  const { prefix, lease, value } = request;
  const key = keyOf(prefix, lease);
  const first = readOp(firstOf(prefix));
  const txn = create(TxnRequestSchema, {
    compare: [compareOf(key, 'createRevision', 0n)],
    success: [putOp({ key, value, lease }), first],
    failure: [readOp({ key }), first],
  });
  const response = await commit(caller, txn);
  const [own, holder] = response.responses.map(({ response }) =>
    response.case === 'responseRange' ? (response.value.kvs[0] ?? null) : null,
  );
  const before = response.succeeded ? null : (own ?? null);
  const entry = entryOf(request, response, before?.createRevision ?? revisionOf(response));
  const isFirst = holder?.createRevision === entry.createRevision;
  const hasWaited = !isFirst || before?.createRevision !== revisionOf(response);
  return { entry, before, isFirst, hasWaited };
}

/**
 * Bumps the key's revision without changing its content, and returns the new revision. An earlier
 * call with the same lease may still be trying to leave, and this change makes its delete fail.
 * Returns null if that call has already deleted the key.
 */
async function claim(caller: Caller, { key, createRevision }: QueueEntry): Promise<bigint | null> {
  const touch = putOp({ key, ignoreValue: true, ignoreLease: true });
  const touched = await changeOwn(caller, { key, createRevision }, touch);
  return touched.succeeded ? revisionOf(touched) : null;
}

async function waitUntilFirst(
  caller: Caller,
  { prefix, createRevision }: QueueEntry,
  session: WatchSession,
  closeReason: () => WaitOver | RequestFailed,
): Promise<void> {
  for (let slot = 0; ; slot += 1) {
    const range = prepareRange(lastBefore(prefix, createRevision));
    const { kvs, header } = await readWithRetry(caller, range, RangeResponseSchema);
    const [last] = kvs;
    if (last === undefined) return;
    const from = (header?.revision ?? 0n) + 1n;
    session.watch(slot, { key: last.key, rangeEnd: new Uint8Array(), from, noPut: true });
    if (!(await waitForDeletion(caller, session, slot))) throw closeReason();
    session.cancel(slot);
  }
}

/**
 * Returns true if the key or its history is gone, so that the caller must check the queue again,
 * and false if the session has closed. Throws RequestFailed if the member denies the watch, because
 * the caller would otherwise loop forever.
 */
async function waitForDeletion(
  caller: Caller,
  session: WatchSession,
  slot: number,
): Promise<boolean> {
  for await (const message of session) {
    if (!('slot' in message) || message.slot !== slot) continue;
    if (message.type === 'denied')
      throw new RequestFailed(await confirmedError(caller, message.error), false, '');
    if (message.type !== 'created') return true;
  }
  return false;
}

/** Throws WaitOver unless the key still belongs to this entry and its lease has not expired. */
async function confirmHeld(caller: Caller, entry: QueueEntry): Promise<QueueEntry> {
  if ((await keepAlive(caller, entry.lease)) === 0) throw new WaitOver('lost');
  const range = prepareRange(create(RangeRequestSchema, { key: entry.key }));
  const { kvs, header } = await readWithRetry(caller, range, RangeResponseSchema);
  const [kv] = kvs;
  const isOwn = kv?.createRevision === entry.createRevision && kv.lease === entry.lease;
  if (!isOwn) throw new WaitOver('lost');
  return { ...entry, header: headerOf({ header }) };
}

/** Runs `op` only if the key still has the given revisions. */
function changeOwn(
  caller: Caller,
  {
    key,
    createRevision,
    changeRevision,
  }: Pick<QueueEntry, 'key' | 'createRevision'> & Partial<Pick<QueueEntry, 'changeRevision'>>,
  op: RequestOp,
): Promise<TxnResponse> {
  const compare = [compareOf(key, 'createRevision', createRevision)];
  if (changeRevision !== undefined) compare.push(compareOf(key, 'modRevision', changeRevision));
  return commit(caller, create(TxnRequestSchema, { compare, success: [op] }));
}

function commit(caller: Caller, txn: TxnRequest): Promise<TxnResponse> {
  const prepared = prepareWrite({ case: 'txn', value: txn }, () => checkTxn(txn));
  return sendRequest(caller, prepared, TxnResponseSchema);
}

function entryOf(
  { prefix, lease }: LockRequest,
  response: TxnResponse,
  createRevision: bigint,
): QueueEntry {
  const header = headerOf(response);
  const key = keyOf(prefix, lease);
  const { revision: changeRevision } = header;
  return { prefix, key, lease, createRevision, changeRevision, entered: header, header };
}

export function headerOf({ header }: { header?: ResponseHeader | undefined }): ResponseHeader {
  return header ?? create(ResponseHeaderSchema);
}

function revisionOf(response: TxnResponse): bigint {
  return headerOf(response).revision;
}

export function ignoreRequestFailure(error: unknown): void {
  if (!(error instanceof RequestFailed)) throw error;
}
