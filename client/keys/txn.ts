/** Transactions: the body of `POST /v1/txn`, whose keys and values may also be bytes. */

import { invalid } from '../errors.ts';
import { readOptions } from '../read-options.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import {
  defined,
  isBound,
  type Range,
  rangeRules,
  refuseEmptyBounds,
  refuseLostBound,
} from '../transport/query.ts';
import type { Duration } from '../util/time.ts';
import {
  type Counter,
  counterOf,
  type Increment,
  incrementRules,
  type WireCounter,
  wireIncrement,
} from './counter.ts';
import { encodeKey, encodeValue, Item, type Key, type Value, type WireItem } from './item.ts';

/** The most comparisons, and the most operations in a branch, of a transaction that only reads. */
export const txnOperationsMax = 128;
/** The same limit for a transaction that writes. */
export const commitOperationsMax = 1_000;

/** How the target is compared with `value`. Default: `=`. Values compare as text, so `<` and `>` refuse a number. */
type Op = '=' | '!=' | '<' | '>';

/** A condition on one key. */
export type Compare = { readonly key: Key } & Condition;
/** A condition that must be true for every key in the range. */
export type RangeCompare = Exclude<Range, { key: Key }> & Condition;

type Condition = { readonly op?: Op } & (
  | { readonly target: 'value'; readonly value: Value }
  | { readonly target: 'lease'; readonly value: string }
  | {
      /** Use 0 to match a key that does not exist. */
      readonly target: 'version' | 'create_revision' | 'mod_revision';
      readonly value: number;
    }
);

/** One step of a branch of `txn`. */
export type Operation =
  | { readonly type: 'get'; readonly key: Key }
  | {
      readonly type: 'list';
      readonly prefix?: Key | undefined;
      readonly start?: Key | undefined;
      readonly end?: Key | undefined;
      readonly limit?: number | undefined;
      readonly keys_only?: boolean | undefined;
      /** With `desc`, the list starts at the last key of the range. Default: `asc`. */
      readonly order?: 'asc' | 'desc' | undefined;
    }
  | {
      readonly type: 'put';
      readonly key: Key;
      readonly value: Value;
      /**
       * The ID of a lease to attach the key to, or `keep` to keep its current lease. Default: no
       * lease.
       */
      readonly lease?: string | undefined;
      /** The key expires after this time. */
      readonly ttl?: Duration | undefined;
    }
  | {
      readonly type: 'delete';
      readonly key?: Key | undefined;
      readonly prefix?: Key | undefined;
      readonly start?: Key | undefined;
      readonly end?: Key | undefined;
    }
  | IncrementOperation
  | TouchOperation;

export type IncrementOperation = { readonly type: 'increment'; readonly key: Key } & Increment;
export type IncrementResult = { readonly type: 'increment' } & Counter;
/** A put that keeps the value. If the key does not exist, the transaction fails. */
export type TouchOperation = { readonly type: 'touch'; readonly key: Key; readonly ttl: Duration };

export interface Txn {
  /** The conditions, which must all be true. Without any, `then` runs. */
  readonly compare?: readonly (Compare | RangeCompare)[] | undefined;
  /** The operations that run if the conditions are true. */
  readonly then?: readonly Operation[] | undefined;
  /** The operations that run otherwise. */
  readonly else?: readonly Operation[] | undefined;
  /**
   * Decides what happens if an increment would pass its `min` or `max`. With true, no operation runs, and the
   * response has `exceeded`. With false, only that increment is skipped. It is required if such an increment has
   * another write in its branch.
   */
  readonly all_or_nothing?: boolean | undefined;
}

/** The result of one operation. */
export type TxnResult =
  | { readonly type: 'get'; readonly item: Item | null }
  | {
      readonly type: 'list';
      readonly items: readonly Item[];
      readonly count: number;
      readonly more: boolean;
    }
  | { readonly type: 'put'; readonly revision: number }
  | { readonly type: 'delete'; readonly deleted: number }
  | IncrementResult;

export interface TxnResponse {
  /** One result for each operation of the branch that ran. */
  results: TxnResult[];
  /** True if `then` ran, and false if `else` ran. */
  succeeded: boolean;
  /** Set with `all_or_nothing`. If true, `succeeded` is false and `results` has only the increments. */
  exceeded?: boolean;
  /** The tenant's revision after the transaction. */
  revision: number;
}

export const txnShape = {
  succeeded: 'boolean',
  revision: 'number',
  results: [{ type: 'string' }],
} as const;

export interface WireTxnResult {
  readonly succeeded: boolean;
  readonly exceeded?: boolean;
  readonly revision: number;
  readonly tenant_id: string;
  readonly results: readonly (
    | { readonly type: 'get'; readonly item: WireItem | null }
    | {
        readonly type: 'list';
        readonly items: readonly WireItem[];
        readonly count: number;
        readonly more: boolean;
      }
    | { readonly type: 'put'; readonly revision: number }
    | ({ readonly type: 'increment' } & WireCounter)
    | { readonly type: 'delete'; readonly deleted: number }
  )[];
}

export function resultOf(result: WireTxnResult['results'][number]): TxnResult {
  if (result.type === 'get') return { ...result, item: result.item && new Item(result.item) };
  if (result.type === 'list')
    return { ...result, items: (result.items ?? []).map((wire) => new Item(wire)) };
  return result.type === 'increment' ? counterOf(result) : result;
}

/** Returns the operations of both branches. */
export const stepsOf = (txn: Txn) => [...(txn.then ?? []), ...(txn.else ?? [])];

export const isRead = ({ type }: { readonly type: string }) => type === 'get' || type === 'list';

/** A comparison or an operation. The API also accepts a few fields that the client's types leave out. */
type Part = (Operation | Compare | RangeCompare) &
  Partial<Record<'encoding' | 'revision' | 'count_only' | 'prev', unknown>>;

const txnRules = {
  compare: rule.guard(rule.anything),
  // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
  then: rule.anything,
  else: rule.anything,
  all_or_nothing: rule.guard(rule.boolean),
  tenant_id: rule.guard(rule.printable),
};

const partRules = {
  type: rule.printable,
  ...rangeRules,
  encoding: rule.printable,
  target: rule.printable,
  op: rule.printable,
  value: rule.nullable(rule.anything),
  revision: rule.printable,
  limit: rule.printable,
  order: rule.printable,
  keys_only: rule.printable,
  count_only: rule.printable,
  lease: rule.lease,
  prev: rule.printable,
  ...incrementRules,
} satisfies Rules<Part>;

/** Returns a caller's transaction as plain objects, or throws `invalid-value`. The service refuses a malformed list. */
export function checkedTxn(given: Txn): Txn {
  const txn: Record<string, unknown> = { ...readOptions('txn', given, txnRules) };
  for (const [name, list] of Object.entries(txn)) {
    if (!Array.isArray(list)) continue;
    const parts = list.map(checkedPart);
    if (txn.all_or_nothing === undefined) refusePartialWrite(parts);
    txn[name] = parts;
  }
  return txn;
}

function checkedPart(given: Part): Part {
  const part = readOptions('txn', given, partRules);
  if ('type' in part && part.type === 'delete') refuseEmptyBounds(part);
  if (
    'target' in part &&
    part.target === 'value' &&
    typeof part.value === 'number' &&
    (part.op === '<' || part.op === '>')
  )
    throw invalid(
      `txn() compares values as text, so it cannot use "${part.op}" with the number ${part.value}; use an increment with min or max, or transaction()`,
    );
  return part;
}

/** A refused debit must not leave its credit behind, unless the caller has chosen that. */
function refusePartialWrite(parts: readonly Part[]): void {
  const writes = parts.filter((part) => 'type' in part && !isRead(part));
  if (writes.length > 1 && writes.some((write) => 'min' in write || 'max' in write))
    throw invalid(
      'txn() needs "all_or_nothing", because an increment with min or max has another write beside it; pass true to write nothing if the limit is passed, or false to skip only that increment',
    );
}

export function wireOf(txn: Txn): object {
  // `wireIncrement` also encodes the TTL of a put or touch.
  const encode = (part: object) => wirePart({ ...part, ...wireIncrement(part) });
  const parts = Object.entries(txn).map(([name, list]) => [
    name,
    list?.map?.(encode) ?? list ?? undefined,
  ]);
  return Object.fromEntries(parts);
}

/**
 * `encoding` applies to all keys and the value of an operation, so if one of them is bytes, all are
 * sent as base64.
 */
export function wirePart(part: object): object {
  const fields = defined(part) as Record<string, Value>;
  if (fields.type === 'delete') refuseLostBound(part);
  const names = Object.keys(fields).filter(isBound);
  // An undefined value is rejected here.
  if ('value' in part && (fields.target ?? 'value') === 'value') {
    fields.value = encodeValue(part.value as Value, 'a value of the transaction');
    names.push('value');
  }
  if (names.every((name) => typeof fields[name] === 'string')) return fields;
  for (const name of names) fields[name] = encodeKey(fields[name] as Key).toBase64();
  return { ...fields, encoding: 'base64' };
}
