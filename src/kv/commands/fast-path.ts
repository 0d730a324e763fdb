/**
 * Reads a command that only puts or deletes a key, or a simple transaction. Nearly all commands of a busy tenant
 * are like that, and decoding them as protobuf takes longer than applying them.
 */
import { fieldAt, tagOf } from '../../api/encoded-fields.ts';
import {
  type FastPathTxn,
  fastPathDelete,
  fastPathPut,
  fastPathTxn,
} from '../../api/fast-path-txn.ts';
import { CommandSchema } from '../../api/gen/command_pb.js';
import { decodeBatch } from '../common/batch.ts';

/** A put or a delete is a transaction without conditions, and differs in its answer. */
export interface FastPathCommand extends FastPathTxn {
  readonly kind: 'put' | 'deleteRange' | 'txn';
}

const { put, deleteRange, txn } = CommandSchema.field;
const readers = new Map([
  [tagOf(put), { kind: 'put', read: fastPathPut }],
  [tagOf(deleteRange), { kind: 'deleteRange', read: fastPathDelete }],
  [tagOf(txn), { kind: 'txn', read: fastPathTxn }],
] as const);

/** `data`: an encoded EntryBatch. */
export function hasOnlyFastPathCommands(data: Uint8Array): boolean {
  const { rulesVersion, commands } = decodeBatch(data);
  return rulesVersion > 0 && commands.every((command) => fastPathCommandIn(command) !== null);
}

/**
 * `command`: an encoded Command. Returns null for any other command, or one with another encoding.
 */
export function fastPathCommandIn(command: Uint8Array): FastPathCommand | null {
  const tag = command[0] ?? 0;
  const reader = readers.get(tag);
  const op = reader ? fieldAt(command, 0, tag) : null;
  if (!reader || op?.end !== command.length) return null;
  const simple = reader.read(command.subarray(op.from));
  return simple && { kind: reader.kind, ...simple };
}
