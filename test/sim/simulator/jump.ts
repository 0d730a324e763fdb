/** The revision jump with which a recovered group starts (src/node-do/storage/recovery.ts). */
import { fromBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import { decodeBatch } from '../../../src/kv/common/batch.ts';
import type { RaftCore } from '../../../src/raft/core.ts';
import { stateOf } from '../../raft/support/checks.ts';

/** Returns the size of the jump, from the log in which it has just been applied. */
export function jumpIn(core: RaftCore): number {
  const { log } = stateOf(core);
  for (let index = log.lastIndex; index > log.start.index; index -= 1) {
    const [entry] = log.slice(index, index, Number.POSITIVE_INFINITY, 1);
    if (entry?.payload.type !== 'data') continue;
    for (const command of decodeBatch(entry.payload.data).commands) {
      const { op } = fromBinary(CommandSchema, command);
      if (op.case === 'bumpRevision') return Number(op.value.by);
    }
  }
  throw new Error('no recovery in this log');
}
