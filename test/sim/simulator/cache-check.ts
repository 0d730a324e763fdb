/** Compares a member's cached versions (src/kv/state/recent-reads.ts) with its stored rows. */
import { create } from '@bufbuild/protobuf';
import { RangeRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { drain } from '../../../src/kv/reads/range.ts';
import type { StateMachine } from '../../../src/kv/state-machine.ts';
import { keys } from './plan.ts';

const names = keys.map((key) => new TextEncoder().encode(key));
const reads = names.map((key) => create(RangeRequestSchema, { key }));

/** Returns null if no cached key is stale. Each call makes the member cache all keys. */
export function staleKeyIn(machine: StateMachine): string | null {
  const cached = machine.newest(names);
  const stale = reads.findIndex((request, at) => {
    const read = drain(machine.range(request));
    return read.ok && Number(read.response.kvs[0]?.modRevision ?? 0) !== (cached[at]?.rev ?? 0);
  });
  return keys[stale] ?? null;
}
