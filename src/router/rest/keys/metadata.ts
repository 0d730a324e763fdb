/**
 * The binding `KV` stores a key's metadata in a companion key, which counts only if it is not older than the value
 * (client/adapters/metadata.ts). A touch keeps the value, so it renews the companion too, unless that was outdated
 * already. A transaction cannot compare two keys with each other, so a read finds that out first.
 */
import { create } from '@bufbuild/protobuf';
import { checkNewTxn } from '../../../common/etcd/checks.ts';
import {
  type Compare,
  type RequestOp,
  RequestOpSchema,
  Compare_CompareResult as Result,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../../common/gen/rpc_pb.js';
import { maxTtlMs } from '../../../common/keys/fixed-leases.ts';
import { joinBytes } from '../../../common/util/bytes.ts';
import { prepareTxn, prepareWrite } from '../../../group/prepare.ts';
import { type Call, sendRequest } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';
import { compareOf, putOp, readOp } from '../../txn-parts.ts';
import { readRights } from '../access/me.ts';
import { contains, type Interval } from './interval.ts';

const suffix = new TextEncoder().encode('\0metadata');
/** The two keys expire in separate revisions, and the value must go first. */
const companionOutlivesMs = 1_000;

export interface CompanionTouch {
  readonly type: 'companion';
  readonly valueKey: Uint8Array;
  readonly key: Uint8Array;
  /** In milliseconds. */
  readonly ttl: number;
  /** The conditions of the renewal, and the revision that `checkCompanions` has read to choose them. */
  readonly conditions: readonly Compare[];
  readonly checkedAt: bigint;
}

export type PlannedTouch = Omit<CompanionTouch, 'conditions' | 'checkedAt'>;

export function touchOfCompanion(valueKey: Uint8Array, ttlMs: number): PlannedTouch {
  const ttl = Math.min(ttlMs + companionOutlivesMs, Number(maxTtlMs));
  return { type: 'companion', valueKey, key: joinBytes([valueKey, suffix]), ttl };
}

/** Returns the companions that the caller may read, with their conditions. `revision` 0 is the current one. */
export async function checkCompanions(
  call: Call,
  companions: readonly PlannedTouch[],
  revision = 0n,
): Promise<CompanionTouch[]> {
  if (companions.length === 0) return [];
  const followUp = { ...call, isFollowUp: true };
  const success = companions.flatMap(({ valueKey, key }) =>
    [valueKey, key].map((key) => readOp({ key, revision, keysOnly: true })),
  );
  try {
    const read = prepareTxn(create(TxnRequestSchema, { success }));
    const { message, revision: current } = await sendRequest(followUp, read, TxnResponseSchema);
    const kvs = message.responses.map(({ response }) =>
      response.case === 'responseRange' ? response.value.kvs[0] : undefined,
    );
    const checkedAt = revision || BigInt(current);
    return companions.map((companion, at) => {
      const [value, stored] = kvs.slice(2 * at, 2 * at + 2);
      const isCurrent = value && stored && stored.modRevision >= value.modRevision;
      // Another touch may come first. An outdated companion counts again only if it is rewritten.
      const conditions = [
        compareOf(companion.key, 'modRevision', isCurrent ? 0n : checkedAt, {
          result: Result.GREATER,
        }),
        ...(isCurrent
          ? [compareOf(companion.valueKey, 'createRevision', value.createRevision)]
          : []),
      ];
      return { ...companion, conditions, checkedAt };
    });
  } catch (error) {
    const parts = await partsAfter(followUp, error, companions);
    return (await Promise.all(parts.map((part) => checkCompanions(call, part, revision)))).flat();
  }
}

/** Contains one put, which runs only if the conditions hold. */
export function companionOp({ key, conditions }: CompanionTouch, ...more: Compare[]): RequestOp {
  const value = {
    compare: [...conditions, ...more],
    success: [putOp({ key, ignoreValue: true })],
  };
  return create(RequestOpSchema, { request: { case: 'requestTxn', value } });
}

const isTooLarge = (error: unknown) =>
  error instanceof Refusal &&
  (error.storeError === 'TooManyOps' || error.storeError === 'RequestTooLarge');

/** A role may grant a single key, without its companion. */
const isDenied = (error: unknown) =>
  error instanceof Refusal && error.storeError === 'PermissionDenied';

/** Returns the call with which to repeat a write without its companions. Throws `error` if they cannot have caused it. */
export function callForRepeat(call: Call, error: unknown): Call {
  // The router refuses a large write itself, so the rate limit has not counted it yet.
  if (isTooLarge(error)) return call;
  if (isDenied(error)) return { ...call, isFollowUp: true };
  throw error;
}

/** Renews the companions of a transaction that was refused with them, and has committed at `revision` without them. */
export async function touchAfterwards(
  call: Call,
  companions: readonly CompanionTouch[],
  revision: number,
): Promise<void> {
  try {
    const touchedAt = BigInt(revision);
    // A retry has checked them after the touch, which has made all of them look outdated.
    const isRetry = companions.some(({ checkedAt }) => checkedAt >= touchedAt);
    const checked = isRetry
      ? await checkCompanions(call, companions, touchedAt - 1n).catch(noneIfCompacted)
      : companions;
    await touchInParts({ ...call, isFollowUp: true }, checked, touchedAt);
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    // The caller must not take this for a refusal. An idempotent retry finishes the work.
    const detail = `could not renew the Workers KV metadata of the touched keys: ${error.message}`;
    throw new Refusal('commit-timeout', detail, { outcome: 'unknown' });
  }
}

async function touchInParts(
  call: Call,
  companions: readonly CompanionTouch[],
  revision: bigint,
): Promise<void> {
  if (companions.length === 0) return;
  const success = companions.map((companion) =>
    companionOp(companion, compareOf(companion.valueKey, 'modRevision', revision)),
  );
  const txn = create(TxnRequestSchema, { success });
  const ttls = companions.map(({ ttl }, put) => ({ put, ttlMs: BigInt(ttl) }));
  const write = prepareWrite({ case: 'update', value: { txn, ttls } }, () => checkNewTxn(txn));
  try {
    await sendRequest(call, write, TxnResponseSchema);
  } catch (error) {
    for (const part of await partsAfter(call, error, companions))
      await touchInParts(call, part, revision);
  }
}

/** Returns the groups in which to repeat a request that the companions' number or permissions have failed. */
async function partsAfter<T extends PlannedTouch>(
  call: Call,
  error: unknown,
  companions: readonly T[],
) {
  if (!isDenied(error) && !isTooLarge(error)) throw error;
  if (companions.length === 1) return [];
  const half = companions.length >> 1;
  if (isTooLarge(error)) return [companions.slice(0, half), companions.slice(half)];
  const { read, write } = (await readRights(call)).message;
  const has = (ranges: readonly Interval[], key: Uint8Array) =>
    ranges.some((range) => contains(range, key));
  const permitted = companions.filter(
    ({ key, valueKey }) => has(write, key) && has(read, key) && has(read, valueKey),
  );
  if (permitted.length === companions.length) throw error;
  return [permitted];
}

function noneIfCompacted(error: unknown): [] {
  if (error instanceof Refusal && error.storeError === 'Compacted') return [];
  throw error;
}
