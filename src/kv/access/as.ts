/**
 * Wraps an encoded command in `As` or `ByToken`, which name its caller, without decoding the command.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import { AsSchema, ByTokenSchema, CommandSchema } from '../../api/gen/command_pb.js';
import { ShownTokenSchema } from '../../api/gen/tenant_pb.js';
import type { Caller } from './permit.ts';

const { operator, token, user, command: within } = AsSchema.field;
const { as, byToken } = CommandSchema.field;

export function asCaller(
  caller: Exclude<Caller, { kind: 'user' }>,
  command: Uint8Array,
): Uint8Array {
  if (caller.kind === 'apiToken') return byTokenOf(caller, command);
  const writer = new BinaryWriter();
  if (caller.kind === 'operator') writer.tag(operator.number, WireType.Varint).bool(true);
  else if (caller.kind === 'named')
    writer.tag(user.number, WireType.LengthDelimited).string(caller.name);
  else writer.tag(token.number, WireType.LengthDelimited).string(caller.token);
  const inner = writer.tag(within.number, WireType.LengthDelimited).bytes(command).finish();
  return new BinaryWriter().tag(as.number, WireType.LengthDelimited).bytes(inner).finish();
}

function byTokenOf(
  { id, hash, identity }: Extract<Caller, { kind: 'apiToken' }>,
  command: Uint8Array,
): Uint8Array {
  const { token, command: within } = ByTokenSchema.field;
  const shown = toBinary(
    ShownTokenSchema,
    create(ShownTokenSchema, { id, hash, ...(identity && { identity }) }),
  );
  const writer = new BinaryWriter().tag(token.number, WireType.LengthDelimited).bytes(shown);
  const inner = writer.tag(within.number, WireType.LengthDelimited).bytes(command).finish();
  return new BinaryWriter().tag(byToken.number, WireType.LengthDelimited).bytes(inner).finish();
}
