/** Classifies log entries for the member's storage. */
import {
  hasOnlyFastPathCommands,
  hasOnlyReplayableCommands,
} from '../../kv/commands/entry-kinds.ts';
import type { Entry } from '../../raft/types.ts';

const noData = new Uint8Array();

/** Returns the entry's data, as the state machine takes it. */
export function dataOf({ payload }: Entry): Uint8Array {
  return payload.type === 'data' ? payload.data : noData;
}

/** Whether the entry is a configuration, or has a command that may change more than keys and stored responses in memory. */
export function isSlowPath({ payload }: Entry): boolean {
  return payload.type === 'data' ? !hasOnlyFastPathCommands(payload.data) : payload.type !== 'noop';
}

/** Whether the entry may stay unsaved, to be applied again after a restart (open-machine.ts). */
export function isReplayable({ payload }: Entry): boolean {
  return payload.type === 'data'
    ? hasOnlyReplayableCommands(payload.data)
    : payload.type === 'noop';
}
