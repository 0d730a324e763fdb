/** Classifies log entries by what applying them may write, without applying them. */

import { type Command, CommandSchema } from '../../common/gen/command_pb.js';
import { IncrementsSchema } from '../../common/gen/increment_pb.js';
import { fieldAt, readVarint, tagOf } from '../../common/protocol/encoding/encoded-fields.ts';
import { onceTag } from '../../common/protocol/encoding/fast-path-once.ts';
import { unwrap } from '../access/caller-envelope.ts';
import { decodeBatch } from '../common/batch.ts';
import {
  packedResponseRulesVersion,
  pagedCallRulesVersion,
  replayRulesVersion,
} from '../common/rules-versions.ts';
import { fastPathCommandIn, plainCommandIn } from './fast-path.ts';
import { needsOfCommand } from './table.ts';

const { field } = CommandSchema;
const leaseTags = [field.leaseGrant, field.leaseRevoke, field.leaseExpire].map(tagOf);
const expireTag = tagOf(field.expire);
const incrementTags = [field.increment, field.update].map(tagOf);
const incrementsTag = tagOf(IncrementsSchema.field.increments);
const transactionTags = [...incrementTags, tagOf(field.txn), onceTag];
const callTags = [field.schedule, field.guarded, field.runs].map(tagOf);

/**
 * Whether an encoded EntryBatch has only fast-path commands that change nothing but keys and stored responses
 * in memory. A follower may defer such an entry, and needs no transaction to apply it.
 */
export function hasOnlyFastPathCommands(data: Uint8Array): boolean {
  const { rulesVersion, commands } = decodeBatch(data);
  return rulesVersion > 0 && commands.every((command) => staysInMemory(command, rulesVersion));
}

function staysInMemory(data: Uint8Array, rulesVersion: number): boolean {
  const envelope = unwrap(data);
  const command = fastPathCommandIn(envelope?.command ?? data);
  // The host must set an alarm for a put with a TTL.
  if (command === null || command.op.case === 'ttlPut') return false;
  if (command.op.case === 'once' && rulesVersion < packedResponseRulesVersion) return false;
  // Checking a caller's permission to use a lease may read so many keys that the progress must be saved.
  return envelope === null || !usesLease(command);
}

function usesLease(command: Command): boolean {
  return needsOfCommand(command).some(({ kind }) => kind === 'lease');
}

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
