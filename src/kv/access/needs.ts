/**
 * The permissions that an operation needs while auth is enabled, by etcd's rules
 * (server/etcdserver/apply/auth.go and v3_server.go). They are those of etcd 3.7, because older
 * versions had holes.
 */

import type { Revert } from '../../common/gen/history_pb.js';
import type { Increments } from '../../common/gen/increment_pb.js';
import type {
  DeleteRangeRequest,
  PutRequest,
  RequestOp,
  TxnRequest,
} from '../../common/gen/rpc_pb.js';
import type { Access } from '../state/auth/grants.ts';

export type Need =
  | {
      readonly kind: 'keys';
      readonly access: Access;
      readonly key: Uint8Array;
      readonly rangeEnd: Uint8Array;
    }
  /** Access to all keys that are attached to the lease. */
  | { readonly kind: 'lease'; readonly access: Access; readonly id: bigint }
  /**
   * Permission to change state other than keys. Every user has it, but a read-only API token
   * doesn't.
   */
  | { readonly kind: 'change' }
  /** Permission to write every key. Unlike `keys`, it does not mean that the request accesses them. */
  | { readonly kind: 'everyKey' }
  | { readonly kind: 'root' }
  /**
   * Permission to change the group's size and placement. The root role has it, but no API token
   * does.
   */
  | { readonly kind: 'group' };

/** The permissions that an operation requires. An empty list allows any user. */
export type Needs = readonly Need[];

export const anyUser: Needs = [];
export const rootOnly: Needs = [{ kind: 'root' }];
/** A query builds a copy of its table, which costs space and money. */
export const mayQuery: Needs = [{ kind: 'everyKey' }];
export const anyChange: Needs = [{ kind: 'change' }];
export const groupAdmin: Needs = [{ kind: 'group' }];

const noEnd = new Uint8Array();

/**
 * Applies to ranges and watches. An empty end means one key, and "\0" means all keys from `key` on.
 */
export function needsOfRead({
  key,
  rangeEnd,
}: {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}): Needs {
  return [keyNeed('read', key, rangeEnd)];
}

export function needsOfLeases(access: Access, ids: readonly bigint[]): Needs {
  return ids.map((id) => ({ kind: 'lease', access, id }));
}

/** Covers both branches and everything nested in them, whether or not they run. */
export function needsOfTxn(txn: TxnRequest): Needs {
  return [...needsWithin(txn)];
}

function* needsWithin({ compare, success, failure }: TxnRequest): Generator<Need> {
  for (const { key, rangeEnd } of compare) yield keyNeed('read', key, rangeEnd);
  for (const branch of [success, failure]) for (const op of branch) yield* needsOfOp(op);
}

function* needsOfOp({ request }: RequestOp): Generator<Need> {
  switch (request.case) {
    case 'requestRange':
      yield* needsOfRead(request.value);
      return;
    case 'requestPut':
      yield* needsOfPut(request.value);
      return;
    case 'requestDeleteRange':
      yield* needsOfDelete(request.value);
      return;
    case 'requestTxn':
      yield* needsWithin(request.value);
      return;
    default:
      // An empty operation needs no permission, because checkTxn rejects it.
      request satisfies { case: undefined };
  }
}

/**
 * A caller that attaches a key to a lease can let all keys of that lease expire with it, so it must
 * be allowed to write all of them.
 */
export function needsOfPut({ key, prevKv, lease }: PutRequest): Needs {
  const needs: Need[] = [keyNeed('write', key, noEnd)];
  if (prevKv) needs.push(keyNeed('read', key, noEnd));
  if (lease !== 0n) needs.push({ kind: 'lease', access: 'write', id: lease });
  return needs;
}

/** The response reveals the value. A lease that an increment grants has no other keys. */
export function needsOfIncrements({ increments, txn }: Increments): Needs {
  const keyNeeds = increments.flatMap(({ key }) => [
    keyNeed('write', key, noEnd),
    keyNeed('read', key, noEnd),
  ]);
  return txn ? [...keyNeeds, ...needsOfTxn(txn)] : keyNeeds;
}

export function needsOfDelete({ key, rangeEnd, prevKv }: DeleteRangeRequest): Needs {
  const write = keyNeed('write', key, rangeEnd);
  return prevKv ? [write, keyNeed('read', key, rangeEnd)] : [write];
}

/** A revert also needs read access, because its response reveals which keys existed. */
export function needsOfRevert({ key, rangeEnd }: Revert): Needs {
  return [keyNeed('write', key, rangeEnd), keyNeed('read', key, rangeEnd)];
}

function keyNeed(access: Access, key: Uint8Array, rangeEnd: Uint8Array): Need {
  return { kind: 'keys', access, key, rangeEnd };
}
