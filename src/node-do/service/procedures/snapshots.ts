/** What a call remembers for its next run on a snapshot, which must have no overdue key that the run reads. */
import { create } from '@bufbuild/protobuf';
import { RangeRequestSchema } from '../../../common/gen/rpc_pb.js';
import { maxTxnOps } from '../../../common/protocol/limits.ts';
import type { Plan } from '../../../common/protocol/procedures.ts';
import { type Bounds, isIn, nameOfBounds } from '../../../kv/common/bounds.ts';
import { drain } from '../../../kv/reads/range.ts';
import type { StateMachine } from '../../../kv/state-machine.ts';
import type { RunView } from './view.ts';

type Planned = Extract<Plan, { commit: unknown }>;

export interface Repeat {
  /** The read that chooses the snapshot first deletes the overdue keys in these ranges. */
  readonly ranges: readonly Bounds[];
  /** The last run has written nothing, and has read only this revision. If the snapshot has it too, the result stands. */
  readonly guess?: { readonly revision: number; readonly plan: Planned } | undefined;
}

export function repeatOf(view: RunView, last: Repeat | undefined, plan?: Planned): Repeat {
  const all = [...view.hiding, ...view.tables, ...(last?.ranges ?? [])];
  const ranges = [...new Map(all.map((bounds) => [nameOfBounds(bounds), bounds])).values()];
  const isCertain = view.dependencies.size + view.hiding.length === 0;
  const guess = plan && isCertain ? { revision: view.revision, plan } : undefined;
  return { ranges: ranges.slice(0, maxTxnOps), guess };
}

/**
 * Returns the reads of a snapshot that may have shown an overdue key. A key whose lease has ended since no longer
 * shows its deadline, but a key that still exists does.
 */
export function uncertainReadsOf(
  machine: StateMachine,
  view: RunView,
  { ranges }: Repeat,
): Bounds[] {
  if (machine.revision === view.revision) return [];
  return view.leased.flatMap(({ kv: { key, createRevision }, bounds }) => {
    if (ranges.some((range) => isIn(range, key))) return [];
    const now = drain(machine.range(create(RangeRequestSchema, { key, keysOnly: true }), false));
    return now.ok && now.response.kvs[0]?.createRevision === createRevision ? [] : bounds;
  });
}
