/**
 * What a request of a client needs of the group: a write, a linearizable or a serializable read,
 * and the operation that a member is asked for. Checks that need no state are made here, so that a
 * request which must fail costs no member anything. Pure, and used by every surface.
 */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import {
  checkDelete,
  checkNewTxn,
  checkPut,
  checkRange,
  isReadOnlyTxn,
  isSerializableTxn,
} from '../api/checks.ts';
import { encodedField, tagOf } from '../api/encoded-fields.ts';
import type { EtcdErrorName } from '../api/errors.ts';
import { CommandSchema, OnceSchema } from '../api/gen/command_pb.js';
import { MemberRequestSchema } from '../api/gen/member_pb.js';
import {
  type DeleteRangeRequest,
  type LeaseGrantRequest,
  LeaseGrantRequestSchema,
  type PutRequest,
  type RangeRequest,
  RangeRequestSchema,
  type TxnRequest,
} from '../api/gen/rpc_pb.js';
import type { AuditEntry, TenantChangeSchema, TenantQuerySchema } from '../api/gen/tenant_pb.js';
import { maxMessageBytes, maxRequestBytes } from '../api/limits.ts';
import { answerBytesTo, answerBytesToUsual, usualAnswerBytes } from '../api/small-answers.ts';
import {
  countedPutCommand,
  type KeyAndValue,
  keyOfRange,
  putCommand,
} from '../api/usual-messages.ts';
import { isWrite, usualTxn } from '../api/usual-txn.ts';
import type { AskKind, MemberOp } from './call.ts';
import { randomLeaseId } from './lease-id.ts';

/**
 * Marks a write that takes effect once, however often it is sent (src/kv/commands/once.ts). Hashes have 16
 * bytes.
 */
export interface OnceMark {
  readonly keyHash: Uint8Array;
  readonly requestHash: Uint8Array;
  readonly timeMs: number;
}

/** What one request asks of the group, or why the group is not asked at all. */
export type Plan = Sendable | Unsendable;

export interface Sendable {
  readonly kind: AskKind;
  readonly op: MemberOp;
  /** A write that may be sent again although a member may have taken an earlier copy. */
  readonly repeatable?: boolean;
  /** The most that the answer may have, whatever the store holds (api/small-answers.ts). */
  readonly answerBytesMax?: number;
}

export interface Unsendable {
  readonly kind: 'refused';
  readonly error: EtcdErrorName;
  /** Set if the request is longer than gRPC takes (`maxMessageBytes`): its encoded size. */
  readonly messageBytes?: number;
}

/** An operation, whose message may be given by its fields. */
type Fields<D extends typeof CommandSchema | typeof MemberRequestSchema> = NonNullable<
  MessageInitShape<D>['op']
>;
type Change = NonNullable<MessageInitShape<typeof TenantChangeSchema>['change']>;
type Query = NonNullable<MessageInitShape<typeof TenantQuerySchema>['query']>;

/** A larger command gains nothing from a plan of its own. */
const usualBytesMax = 64 * 1024;
const txnTag = tagOf(CommandSchema.field.txn);

export function planPut(value: PutRequest): Plan {
  const { lease, prevKv, ignoreValue, ignoreLease } = value;
  if (!(lease || prevKv || ignoreValue || ignoreLease) && isUsual(value))
    return planUsual(putCommand(value));
  return planWrite({ case: 'put', value }, () => checkPut(value));
}

/** Counts the key and puts it. Null: the put is not that usual. */
export function planCountedPut(put: KeyAndValue): Plan | null {
  return isUsual(put) ? planUsual(countedPutCommand(put)) : null;
}

function isUsual({ key, value }: KeyAndValue): boolean {
  return key.length > 0 && key.length + value.length < usualBytesMax;
}

function planUsual(command: Uint8Array): Plan {
  return {
    kind: 'write',
    op: { case: 'command', value: command },
    answerBytesMax: usualAnswerBytes,
  };
}

export function planDelete(value: DeleteRangeRequest): Plan {
  return planWrite({ case: 'deleteRange', value }, () => checkDelete(value));
}

/**
 * The log's command has to name its lease, so the router draws an id if the client leaves it open.
 */
export function planGrant({ ID, TTL }: LeaseGrantRequest, once: OnceMark | null = null): Plan {
  const value = create(LeaseGrantRequestSchema, { ID: ID === 0n ? randomLeaseId() : ID, TTL });
  return planWrite({ case: 'leaseGrant', value }, undefined, once);
}

export function planRange(value: RangeRequest): Plan {
  return planChecked({ case: 'range', value }, value.serializable, checkRange(value));
}

/** `request`: an encoded RangeRequest. Null: it asks for more than one key as it is now. */
export function planUsualRange(request: Uint8Array): Plan | null {
  const key = keyOfRange(request);
  return key?.length ? planRange(create(RangeRequestSchema, { key })) : null;
}

export function planTxn(value: TxnRequest): Plan {
  if (!isReadOnlyTxn(value)) return planWrite({ case: 'txn', value }, () => checkNewTxn(value));
  // etcd treats a transaction without operations as serializable too. Here it is linearizable,
  // because its compares could be stale although the client never asked for a stale answer.
  const empty = value.success.length === 0 && value.failure.length === 0;
  const serializable = !empty && isSerializableTxn(value);
  return planChecked({ case: 'readTxn', value }, serializable, checkNewTxn(value));
}

/** A read that needs no check. `op`: its message, or that one's fields. */
export function planRead(op: Fields<typeof MemberRequestSchema>, serializable = false): Sendable {
  const request = create(MemberRequestSchema, { op });
  return { kind: serializable ? 'serializable' : 'read', op: request.op as MemberOp };
}

/** What the group keeps for the service (tenant.proto). Answered with TenantChanged. */
export function planTenantChange(change: Change): Plan {
  return planWrite({ case: 'tenant', value: { change } });
}

export function planTenantQuery(query: Query): Plan {
  return planRead({ case: 'tenant', value: { query } });
}

/** `request`: an encoded TxnRequest. Null: it is not that usual, or only reads. */
export function planUsualTxn(request: Uint8Array): Plan | null {
  const txn = request.length < usualBytesMax ? usualTxn(request) : null;
  if (txn === null || ![...txn.success, ...txn.failure].some(isWrite)) return null;
  const value = encodedField(txnTag, request);
  return { kind: 'write', op: { case: 'command', value }, answerBytesMax: answerBytesToUsual(txn) };
}

/**
 * Checks in etcd's order: gRPC's size limit, then the request's own faults, then the log's size
 * limit.
 */
export function planWrite(
  op: Fields<typeof CommandSchema>,
  check: () => EtcdErrorName | null = () => null,
  once: OnceMark | null = null,
  audit: AuditEntry | null = null,
): Plan {
  const command = create(CommandSchema, { op });
  if (audit !== null) command.audit = audit;
  const bytes = toBinary(CommandSchema, command);
  const size = payloadSize(bytes.length);
  if (size > maxMessageBytes) return tooLong(size);
  const error = check();
  if (error !== null) return { kind: 'refused', error };
  if (size > maxRequestBytes) return { kind: 'refused', error: 'RequestTooLarge' };
  const answerBytesMax = answerBytesTo(command.op);
  if (once === null)
    return { kind: 'write', op: { case: 'command', value: bytes }, answerBytesMax };
  const { keyHash, requestHash, timeMs } = once;
  const value = create(OnceSchema, { keyHash, requestHash, timeMs: BigInt(timeMs), command });
  const marked = create(CommandSchema, { op: { case: 'once', value } });
  const encoded = toBinary(CommandSchema, marked);
  const sent = { case: 'command', value: encoded } as const;
  return { kind: 'write', op: sent, repeatable: true, answerBytesMax };
}

export function tooLong(messageBytes: number): Unsendable {
  return { kind: 'refused', error: 'RequestTooLarge', messageBytes };
}

function planChecked(op: MemberOp, serializable: boolean, error: EtcdErrorName | null): Plan {
  if (error !== null) return { kind: 'refused', error };
  const kind = serializable ? 'serializable' : 'read';
  return { kind, op, answerBytesMax: answerBytesTo(op) };
}

/** Size of the request inside an encoded Command, which adds a field tag and a length. */
function payloadSize(commandSize: number): number {
  for (let lengthBytes = 1; ; lengthBytes++) {
    const size = commandSize - 1 - lengthBytes;
    if (size < 2 ** (7 * lengthBytes)) return size;
  }
}
