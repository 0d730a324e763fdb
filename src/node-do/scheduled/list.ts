/** Describes scheduled calls to clients. */
import { create } from '@bufbuild/protobuf';
import {
  type CallPage,
  CallPageSchema,
  type ListCalls,
  type ListedCall,
  ListedCallSchema,
} from '../../common/gen/schedule_pb.js';
import type { CallState, Held } from '../../common/protocol/scheduled.ts';
import { type CallId, callIdIn, type FoundCall, nameOf } from '../../kv/state/calls.ts';
import type { StateMachine } from '../../kv/state-machine.ts';
import type { Platform } from '../platform.ts';
import { heldIn, homeHere, isHeld } from './home.ts';

export function listedCall(
  platform: Platform,
  machine: StateMachine,
  id: CallId,
): ListedCall | null {
  const found = machine.calls.find(id);
  if (!found) return null;
  const { call, version } = found;
  const state = stateOf(found, heldIn(platform, machine));
  return create(ListedCallSchema, { function: id.function, id: id.id, call, version, state });
}

function stateOf({ call, isRunning }: FoundCall, held: Held): CallState {
  if (isRunning) return 'running';
  if (call.progress.failedAtMs > 0) return 'failed';
  return isHeld(held, call) ? 'held' : 'waiting';
}

export function callPage(platform: Platform, machine: StateMachine, query: ListCalls): CallPage {
  const { home } = machine.calls;
  const { onlyFailed, limit } = query;
  const first = query.function && nameOf(query);
  const isWanted = (name: string) => (query.id ? name === first : name.startsWith(first));
  const from = isWanted(query.from) ? query.from : first;
  const names = home ? machine.calls.names(from, limit + 1, onlyFailed).filter(isWanted) : [];
  const page = names.slice(0, limit);
  const held = heldIn(platform, machine);
  // A recovered tenant is the original, and keeps its idempotency keys.
  const resumedMs = held === 'all' ? platform.wallTime() : (home?.resumedMs ?? 0);
  return create(CallPageSchema, {
    calls: page.flatMap((name) => listedCall(platform, machine, callIdIn(name)) ?? []),
    next: names[limit] ?? '',
    held,
    here: { ...homeHere(platform, machine), resumedMs },
    ...(home && { home }),
  });
}
