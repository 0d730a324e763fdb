/**
 * Reads a command that only puts or deletes a key, or a simple transaction. Nearly all commands of a busy tenant
 * are like that, and decoding them as protobuf takes longer than applying them.
 */

import { CommandSchema } from '../../common/gen/command_pb.js';
import { IncrementsSchema } from '../../common/gen/increment_pb.js';
import { fieldAt, readVarint, tagOf } from '../../common/protocol/encoding/encoded-fields.ts';
import {
  type OnceMark,
  onceTag,
  unwrapOnce,
} from '../../common/protocol/encoding/fast-path-once.ts';
import {
  type FastPathOp,
  type FastPathTxn,
  fastPathDelete,
  fastPathPut,
  fastPathTxn,
} from '../../common/protocol/encoding/fast-path-txn.ts';
import { unwrap } from '../access/caller-envelope.ts';
import { decodeBatch } from '../common/batch.ts';
import {
  deadlineRulesVersion,
  identityRulesVersion,
  packedResponseRulesVersion,
  pagedCallRulesVersion,
  replayRulesVersion,
} from '../common/rules-versions.ts';
import { maxTtlMs } from '../state/key-leases.ts';

/**
 * A put or a delete is represented as a transaction without conditions. Only its response differs.
 */
export interface FastPathCommand extends FastPathTxn {
  readonly kind: 'put' | 'deleteRange' | 'txn' | 'ttlPut';
  /** 0 unless this is a put with a TTL. */
  readonly ttlMs: bigint;
  /**
   * The encoded field that names the caller (access/caller-envelope.ts), or null if there is none.
   */
  readonly caller: Uint8Array | null;
  /** Null unless the command is idempotent (once.ts). */
  readonly once: OnceMark | null;
}

const { put, deleteRange, txn } = CommandSchema.field;
const readers = new Map([
  [tagOf(put), { kind: 'put', read: fastPathPut }],
  [tagOf(deleteRange), { kind: 'deleteRange', read: fastPathDelete }],
  [tagOf(txn), { kind: 'txn', read: fastPathTxn }],
] as const);

/**
 * `data` is an encoded EntryBatch. A put with a TTL doesn't count, because the host must set an alarm for it.
 * Nor does an idempotent command, which also changes the stored responses.
 */
export function hasOnlyFastPathCommands(data: Uint8Array): boolean {
  const { rulesVersion, commands } = decodeBatch(data);
  return (
    rulesVersion > 0 &&
    commands.every((data) => {
      const command = fastPathCommandOf(data, rulesVersion);
      return command !== null && command.kind !== 'ttlPut' && command.once === null;
    })
  );
}

const { leaseGrant, leaseRevoke, leaseExpire, expire, ttlPut } = CommandSchema.field;
const leaseTags = [leaseGrant, leaseRevoke, leaseExpire].map(tagOf);
const [expireTag, ttlPutTag] = [tagOf(expire), tagOf(ttlPut)];

/**
 * Whether an entry has only fast-path commands, lease commands and single increments, from any caller. These
 * change nothing but memory, so a member can apply them again after a restart. From rules 18 on, it may also
 * have any transaction or idempotent command, and from rules 22 on the commands of scheduled calls.
 */
export function hasOnlyReplayableCommands(data: Uint8Array): boolean {
  const { rulesVersion, commands } = decodeBatch(data);
  return (
    rulesVersion > 0 &&
    commands.every((outer) => {
      const command = unwrap(outer)?.command ?? outer;
      if (rulesVersion >= replayRulesVersion && isOneOf(transactionTags, command)) return true;
      if (rulesVersion >= pagedCallRulesVersion && isOneOf(callTags, command)) return true;
      return (
        isLeaseCommand(command) || isSingleIncrement(command) || plainCommandIn(command) !== null
      );
    })
  );
}

const incrementTags = [CommandSchema.field.increment, CommandSchema.field.update].map(tagOf);
const incrementsTag = tagOf(IncrementsSchema.field.increments);

const transactionTags = [...incrementTags, tagOf(txn), onceTag];
const callTags = [
  CommandSchema.field.schedule,
  CommandSchema.field.guarded,
  CommandSchema.field.runs,
].map(tagOf);

/** The state machine decides by their work whether transactions are small enough to stay unsaved. */
function isOneOf(tags: readonly number[], command: Uint8Array): boolean {
  const { value: tag, end } = readVarint(command, 0);
  const op = tags.includes(tag) ? fieldAt(command, end - 1, command[end - 1] ?? 0) : null;
  return op?.end === command.length;
}

function isSingleIncrement(command: Uint8Array): boolean {
  // The tag takes two bytes, and `fieldAt` begins at the second.
  const op = incrementTags.includes(readVarint(command, 0).value) ? fieldAt(command, 1, 1) : null;
  if (op?.end !== command.length) return false;
  return fieldAt(command, op.from, incrementsTag)?.end === command.length;
}

function isLeaseCommand(command: Uint8Array): boolean {
  const tag = command[0] ?? 0;
  if (tag === expireTag) return fieldAt(command, 1, 1)?.end === command.length;
  return leaseTags.includes(tag) && fieldAt(command, 0, tag)?.end === command.length;
}

/**
 * Reads a command of a log entry, which may name its caller. A caller's permission to use a lease depends
 * on the keys that are attached to it, which a run changes, so such a command takes the general path.
 */
export function fastPathCommandOf(
  command: Uint8Array,
  rulesVersion: number,
): FastPathCommand | null {
  // Older rules do not know every kind of caller.
  const envelope = rulesVersion >= identityRulesVersion ? unwrap(command) : null;
  const tag = (envelope?.command ?? command)[0];
  if (tag === ttlPutTag && rulesVersion < deadlineRulesVersion) return null;
  if (tag === onceTag && rulesVersion < packedResponseRulesVersion) return null;
  if (envelope === null) return fastPathCommandIn(command);
  const simple = fastPathCommandIn(envelope.command, envelope.caller);
  return simple && usesLease(simple) ? null : simple;
}

function usesLease({ success, failure }: FastPathCommand): boolean {
  return success.some(hasLease) || failure.some(hasLease);
}

function hasLease({ lease }: FastPathOp): boolean {
  return lease !== 0n;
}

/**
 * Parses an encoded Command. Returns null unless it is a fast-path command in the usual encoding.
 */
export function fastPathCommandIn(
  command: Uint8Array,
  caller: Uint8Array | null = null,
): FastPathCommand | null {
  if (command[0] !== onceTag) return plainCommandIn(command, caller);
  const once = unwrapOnce(command);
  const simple = once && plainCommandIn(once.command, caller, once.mark);
  // The general path limits the values in a stored response.
  return simple && simple.kind !== 'ttlPut' && !readsValue(simple) ? simple : null;
}

function readsValue({ success, failure }: FastPathCommand): boolean {
  return success[0]?.kind === 'read' || failure[0]?.kind === 'read';
}

function plainCommandIn(
  command: Uint8Array,
  caller: Uint8Array | null = null,
  once: OnceMark | null = null,
): FastPathCommand | null {
  const tag = command[0] ?? 0;
  if (tag === ttlPutTag) return ttlPutIn(command, caller);
  const reader = readers.get(tag);
  const op = reader ? fieldAt(command, 0, tag) : null;
  if (!reader || op?.end !== command.length) return null;
  const simple = reader.read(command.subarray(op.from));
  if (simple === null) return null;
  const { keys, compare, success, failure } = simple;
  return { kind: reader.kind, ttlMs: 0n, caller, once, keys, compare, success, failure };
}

/** It is represented as a put and a count, because its response reveals whether the key existed. */
function ttlPutIn(command: Uint8Array, caller: Uint8Array | null): FastPathCommand | null {
  const op = fieldAt(command, 1, 1);
  const simple = op?.end === command.length ? fastPathPut(command.subarray(op.from)) : null;
  if (simple === null) return null;
  const { keys, compare, failure } = simple;
  const { value, lease: ttlMs } = simple.success[0] as FastPathOp;
  if (ttlMs > maxTtlMs) return null;
  const success: FastPathOp[] = [
    { kind: 'put', at: 0, value, lease: 0n },
    { kind: 'count', at: 0, value, lease: 0n },
  ];
  return { kind: 'ttlPut', ttlMs, caller, once: null, keys, compare, success, failure };
}
