/** Wraps an encoded command in `Once`, and unwraps it, without decoding the command. */
import { CommandSchema, OnceSchema } from '../../gen/command_pb.js';
import { bytesEqual } from '../../util/bytes.ts';
import {
  fieldAt,
  fieldBytes,
  numberTagOf,
  readVarint,
  tagOf,
  varintBytes,
  writeField,
  writeFieldHeader,
  writeVarint,
} from './encoded-fields.ts';

/** The fields of `Once`, apart from its command. */
export interface OnceMark {
  readonly keyHash: Uint8Array;
  readonly requestHash: Uint8Array;
  readonly timeMs: number;
  readonly isChosen?: boolean;
}

export const onceTag = tagOf(CommandSchema.field.once);
const keyHashTag = tagOf(OnceSchema.field.keyHash);
const requestHashTag = tagOf(OnceSchema.field.requestHash);
const timeTag = numberTagOf(OnceSchema.field.timeMs);
const commandTag = tagOf(OnceSchema.field.command);
/** The encoded field `is_chosen`, if it is true. */
const chosenField = Uint8Array.of(numberTagOf(OnceSchema.field.isChosen), 1);
/** A varint of this length is still a safe integer. */
const timeBytesMax = 7;

export function wrapOnce(mark: OnceMark, command: Uint8Array) {
  const { keyHash, requestHash, timeMs, isChosen } = mark;
  const markBytes =
    fieldBytes(keyHash.length) + fieldBytes(requestHash.length) + 1 + varintBytes(timeMs);
  const length = markBytes + fieldBytes(command.length) + (isChosen ? chosenField.length : 0);
  const bytes = new Uint8Array(fieldBytes(length));
  let at = writeFieldHeader(bytes, 0, onceTag, length);
  at = writeField(bytes, at, keyHashTag, keyHash);
  at = writeField(bytes, at, requestHashTag, requestHash);
  at = writeVarint(bytes, writeVarint(bytes, at, timeTag), timeMs);
  at = writeField(bytes, at, commandTag, command);
  if (isChosen) bytes.set(chosenField, at);
  return bytes;
}

/** The inverse of `wrapOnce`. Returns null for any other command or encoding. */
export function unwrapOnce(data: Uint8Array): { mark: OnceMark; command: Uint8Array } | null {
  const once = fieldAt(data, 0, onceTag);
  if (once?.end !== data.length) return null;
  const key = fieldAt(data, once.from, keyHashTag);
  const request = key && fieldAt(data, key.end, requestHashTag);
  if (!request || data[request.end] !== timeTag) return null;
  const time = readVarint(data, request.end + 1);
  const command = fieldAt(data, time.end, commandTag);
  if (!command || time.end - request.end > 1 + timeBytesMax) return null;
  const isChosen = command.end !== data.length;
  if (isChosen && !bytesEqual(data.subarray(command.end), chosenField)) return null;
  const keyHash = data.subarray(key.from, key.end);
  const requestHash = data.subarray(request.from, request.end);
  return {
    mark: { keyHash, requestHash, timeMs: time.value, isChosen },
    command: data.subarray(command.from, command.end),
  };
}

/** The first byte of a command, or of the one that it makes idempotent. */
export function innerTagOf(data: Uint8Array): number | undefined {
  return data[0] === onceTag ? unwrapOnce(data)?.command[0] : data[0];
}
