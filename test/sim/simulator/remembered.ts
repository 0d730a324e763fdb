/** Compares the versions that a member remembers (src/kv/state/recent-reads.ts) with its rows. */
import { create } from '@bufbuild/protobuf';
import { RangeRequestSchema } from '../../../src/api/gen/rpc_pb.js';
import { drain } from '../../../src/kv/reads/range.ts';
import type { StateMachine } from '../../../src/kv/state-machine.ts';
import { keys } from './plan.ts';

const names = keys.map((key) => new TextEncoder().encode(key));
const reads = names.map((key) => create(RangeRequestSchema, { key }));

/** Null: all are equal. Each call makes the member remember all keys. */
export function staleKeyIn(machine: StateMachine): string | null {
  const remembered = machine.newest(names);
  const stale = reads.findIndex((request, at) => {
    const read = drain(machine.range(request));
    return read.ok && Number(read.response.kvs[0]?.modRevision ?? 0) !== (remembered[at]?.rev ?? 0);
  });
  return keys[stale] ?? null;
}
