/**
 * Decodes a command that only puts or deletes a key, or a simple transaction, into the message that
 * protobuf-es would return. Nearly all commands of a busy tenant are like that. They are applied as any other is.
 */

import { fromBinary } from '@bufbuild/protobuf';
import {
  AsSchema,
  ByTokenSchema,
  type Command,
  CommandSchema,
} from '../../common/gen/command_pb.js';
import { fieldAt, readVarint, tagOf } from '../../common/protocol/encoding/encoded-fields.ts';
import { onceTag, unwrapOnce } from '../../common/protocol/encoding/fast-path-once.ts';
import { readDelete, readPut, readTxn } from '../../common/protocol/encoding/fast-path-txn.ts';
import { type Envelope, unwrap } from '../access/caller-envelope.ts';

const { field } = CommandSchema;
const [putTag, deleteTag, txnTag] = [field.put, field.deleteRange, field.txn].map(tagOf);
const ttlPutTag = tagOf(field.ttlPut);

/** Decodes a command of a log entry, which may name its caller. Throws if it is invalid. */
export function decodeCommand(data: Uint8Array): Command {
  const envelope = unwrap(data);
  const command = fastPathCommandIn(envelope?.command ?? data);
  if (command === null) return fromBinary(CommandSchema, data);
  return envelope ? named(envelope, command) : command;
}

/** Returns null unless this is a fast-path command in the usual encoding, which does not name its caller. */
export function fastPathCommandIn(data: Uint8Array): Command | null {
  if (data[0] !== onceTag) return plainCommandIn(data);
  const once = unwrapOnce(data);
  const command = once && plainCommandIn(once.command);
  if (!command) return null;
  const { keyHash, requestHash, timeMs, isChosen = false } = once.mark;
  return commandOf({
    case: 'once',
    value: {
      $typeName: 'quorate.v1.Once',
      keyHash,
      requestHash,
      timeMs: BigInt(timeMs),
      command,
      isChosen,
    },
  });
}

/** Like `fastPathCommandIn`, but also returns null for an idempotent command. */
export function plainCommandIn(data: Uint8Array): Command | null {
  const { value: tag, end } = readVarint(data, 0);
  // `fieldAt` reads a tag of one byte, and that of a put with a TTL has two.
  const op = end === (tag === ttlPutTag ? 2 : 1) && fieldAt(data, end - 1, data[end - 1] ?? 0);
  if (!op || op.end !== data.length) return null;
  switch (tag) {
    case putTag: {
      const value = readPut(data, op);
      return value && commandOf({ case: 'put', value });
    }
    case deleteTag: {
      const value = readDelete(data, op);
      return value && commandOf({ case: 'deleteRange', value });
    }
    case txnTag: {
      const value = readTxn(data, op);
      return value && commandOf({ case: 'txn', value });
    }
    case ttlPutTag: {
      // The TTL has the field number and type of a put's lease.
      const put = readPut(data, op);
      if (!put) return null;
      const { key, value, lease: ttlMs } = put;
      return commandOf({
        case: 'ttlPut',
        value: { $typeName: 'quorate.v1.TtlPut', key, value, ttlMs },
      });
    }
    default:
      return null;
  }
}

function named({ kind, caller }: Envelope, command: Command): Command {
  return commandOf(
    kind === 'as'
      ? { case: kind, value: { ...fromBinary(AsSchema, caller), command } }
      : { case: kind, value: { ...fromBinary(ByTokenSchema, caller), command } },
  );
}

function commandOf(op: Command['op']): Command {
  return { $typeName: 'quorate.v1.Command', op };
}
