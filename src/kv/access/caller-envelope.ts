/**
 * Wraps an encoded command in `As` or `ByToken`, which name its caller, and unwraps it, without decoding
 * the command.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { AsSchema, ByTokenSchema, CommandSchema } from '../../common/gen/command_pb.js';
import {
  fieldAt,
  fieldBytes,
  numberTagOf,
  readVarint,
  tagOf,
  varintBytes,
  writeField,
  writeVarint,
} from '../../common/protocol/encoding/encoded-fields.ts';
import type { Caller } from './permit.ts';

type EnvelopeCaller = Exclude<Caller, { kind: 'user' }>;

const { operator, token, user } = AsSchema.field;
const operatorTag = numberTagOf(operator);

/** The tags of an envelope, of the fields that can name its caller, and of the command inside. */
const asUser = {
  outer: tagOf(CommandSchema.field.as),
  callers: [tagOf(token), tagOf(user)],
  inner: tagOf(AsSchema.field.command),
};
const byToken = {
  outer: tagOf(CommandSchema.field.byToken),
  callers: [tagOf(ByTokenSchema.field.token)],
  inner: tagOf(ByTokenSchema.field.command),
};

/** The commands of a batch mostly share one caller object. */
const callerFields = new WeakMap<EnvelopeCaller, Uint8Array>();

export function asCaller(caller: EnvelopeCaller, command: Uint8Array): Uint8Array {
  const { outer, inner } = caller.kind === 'apiToken' ? byToken : asUser;
  const field = callerFields.get(caller) ?? encodeCaller(caller);
  const length = field.length + fieldBytes(command.length);
  const bytes = new Uint8Array(varintBytes(outer) + varintBytes(length) + length);
  const start = writeVarint(bytes, writeVarint(bytes, 0, outer), length);
  bytes.set(field, start);
  writeField(bytes, start + field.length, inner, command);
  return bytes;
}

function encodeCaller(caller: EnvelopeCaller): Uint8Array {
  const field =
    caller.kind === 'apiToken'
      ? toBinary(ByTokenSchema, create(ByTokenSchema, { token: tokenFields(caller) }))
      : toBinary(AsSchema, create(AsSchema, userFields(caller)));
  callerFields.set(caller, field);
  return field;
}

function tokenFields({ id, hash, identity }: Extract<EnvelopeCaller, { kind: 'apiToken' }>) {
  return { id, hash, ...(identity && { identity }) };
}

function userFields(caller: Exclude<EnvelopeCaller, { kind: 'apiToken' }>) {
  if (caller.kind === 'operator') return { operator: true };
  return caller.kind === 'named' ? { user: caller.name } : { token: caller.token };
}

export interface Envelope {
  readonly kind: 'as' | 'byToken';
  /** The encoded field that names the caller. */
  readonly caller: Uint8Array;
  readonly command: Uint8Array;
}

/** The inverse of `asCaller`. Returns null for any other command or encoding. */
export function unwrap(data: Uint8Array): Envelope | null {
  const tag = readVarint(data, 0);
  const form = tag.value === asUser.outer ? asUser : tag.value === byToken.outer ? byToken : null;
  if (form === null || tag.end !== varintBytes(form.outer)) return null;
  const contents = fieldAt(data, tag.end - 1, data[tag.end - 1] as number);
  if (contents?.end !== data.length) return null;
  const { from } = contents;
  const first = data[from] ?? 0;
  const isOperator = form === asUser && first === operatorTag && data[from + 1] === 1;
  if (!isOperator && !form.callers.includes(first)) return null;
  const callerEnd = isOperator ? from + 2 : fieldAt(data, from, first)?.end;
  const command = callerEnd === undefined ? null : fieldAt(data, callerEnd, form.inner);
  if (command?.end !== data.length) return null;
  const kind = form === asUser ? 'as' : 'byToken';
  return { kind, caller: data.subarray(from, callerEnd), command: data.subarray(command.from) };
}
