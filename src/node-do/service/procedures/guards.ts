/** The leader's guesses about the guards of procedures. Only the state machine decides whether one holds. */
import { fromBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../../common/gen/command_pb.js';
import type { Increments } from '../../../common/gen/increment_pb.js';
import type { Compare, PutRequest } from '../../../common/gen/rpc_pb.js';
import { guardsOf, incrementsOf, putsOf, txnOf } from '../../../common/keys/increments.ts';
import { decodeGuard, type Guard } from '../../../common/tables/frozen/guard.ts';
import { bytesEqual } from '../../../common/util/bytes.ts';
import { binaryString } from '../../../common/util/intervals.ts';
import { innermost } from '../../../kv/commands/table.ts';
import { boundsOf, overlaps } from '../../../kv/common/bounds.ts';
import { drain } from '../../../kv/reads/range.ts';
import type { StateMachine } from '../../../kv/state-machine.ts';
import type { IsHeld } from '../write-holds.ts';
import { writesIn } from './predicted-range.ts';
import type { PredictedWrite, Prediction } from './prediction.ts';

type Put = Pick<PutRequest, 'key' | 'value'>;

/** Each prediction checks every pending commit again. */
const decoded = new WeakMap<Compare, Guard | null>();

function guardIn(compare: Compare): Guard | null {
  if (!decoded.has(compare)) decoded.set(compare, decodeGuard(compare.targetUnion.value));
  return decoded.get(compare) ?? null;
}

/** Whether the predicted write could change the result of the guard's query. */
export function affects(machine: StateMachine, guard: Guard, { key, value }: PredictedWrite) {
  if (!guard.covers(binaryString(key))) return false;
  if (value === 'unknown' || (value !== 'deleted' && guard.concerns(value))) return true;
  return guard.concerns(machine.valueAt(key, guard.since));
}

export function guardWillHold(machine: StateMachine, compare: Compare, prediction: Prediction) {
  const guard = guardIn(compare);
  const bounds = boundsOf(compare.key, compare.rangeEnd);
  if (!guard || !drain(machine.newGuardCheck().holds(guard, bounds))) return false;
  return !writesIn(prediction, compare).some((write) => affects(machine, guard, write));
}

/** Selects the writes that could make one of the commit's guards fail, so that the rest of its tables stays free. */
export function rivalsOfGuards(machine: StateMachine, commit: Increments): IsHeld {
  const guards = guardsOf(commit).map((compare) => ({
    bounds: boundsOf(compare.key, compare.rangeEnd),
    guard: guardIn(compare),
  }));
  return (command, ranges) => {
    let puts: readonly Put[] | undefined;
    return guards.some(({ bounds, guard }) =>
      ranges.some((range) => {
        if (!guard || !overlaps(bounds, range)) return false;
        if (!range.single || guard.concerns(machine.valueAt(range.start, machine.revision)))
          return true;
        puts ??= putsIn(command);
        return puts.some(({ key, value }) => bytesEqual(key, range.start) && guard.concerns(value));
      }),
    );
  };
}

function putsIn(encoded: Uint8Array): Put[] {
  const command = innermost(fromBinary(CommandSchema, encoded));
  const increments = incrementsOf(command);
  if (increments) return putsOf(txnOf(increments));
  const op = command?.op;
  if (op?.case === 'txn') return putsOf(op.value);
  return op?.case === 'put' || op?.case === 'ttlPut' ? [op.value] : [];
}
