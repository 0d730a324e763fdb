/** Commands that members propose themselves. */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../common/gen/command_pb.js';
import {
  AlarmRequest_AlarmAction,
  AlarmRequestSchema,
  type AlarmType,
} from '../common/gen/maintenance_pb.js';
import { asCaller } from '../kv/access/caller-envelope.ts';

export function encodeCommand(
  op: NonNullable<MessageInitShape<typeof CommandSchema>['op']>,
): Uint8Array {
  return toBinary(CommandSchema, create(CommandSchema, { op }));
}

/**
 * Returns a command that raises a NOSPACE or CORRUPT alarm for a member, with the operator as its
 * caller.
 */
export function alarmCommand(alarm: AlarmType, memberID: bigint): Uint8Array {
  const action = AlarmRequest_AlarmAction.ACTIVATE;
  const value = create(AlarmRequestSchema, { action, memberID, alarm });
  return asCaller({ kind: 'operator' }, encodeCommand({ case: 'alarm', value }));
}
