/** Helpers that encode the commands of etcd's maintenance service. */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import {
  AlarmRequest_AlarmAction as Action,
  AlarmRequestSchema,
  AlarmType,
  DowngradeRequestSchema,
} from '../../src/common/gen/maintenance_pb.js';
import type { Machine } from './support.ts';

export const { NOSPACE, CORRUPT, NONE } = AlarmType;

export function alarm(init: MessageInitShape<typeof AlarmRequestSchema>): Uint8Array {
  const value = create(AlarmRequestSchema, init);
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'alarm', value } }));
}

export const raise = (type: AlarmType, memberID = 1n): Uint8Array =>
  alarm({ action: Action.ACTIVATE, memberID, alarm: type });
export const clear = (type: AlarmType, memberID = 1n): Uint8Array =>
  alarm({ action: Action.DEACTIVATE, memberID, alarm: type });

export function downgrade(init: MessageInitShape<typeof DowngradeRequestSchema>): Uint8Array {
  const value = create(DowngradeRequestSchema, init);
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'downgrade', value } }));
}

/** Lists the raised alarms as strings such as `NOSPACE 1`. */
export function alarmsOf({ machine }: Machine): string[] {
  return machine.alarms.list(NONE).map((raised) => `${AlarmType[raised.alarm]} ${raised.memberID}`);
}
