/**
 * The commands that compact history.
 *
 * The most recent compactions are recorded, each with its predecessor. etcd keeps them in
 * memory and uses them in HashKV responses (hashes/keys.ts). Here they are a record, so that all
 * members return the same result, even after a restart.
 */
import { create } from '@bufbuild/protobuf';
import { type CompactionResponse, CompactionResponseSchema } from '../../common/gen/rpc_pb.js';
import { rootOnly } from '../access/needs.ts';
import { clusterRulesVersion, recoveryRulesVersion } from '../common/rules-versions.ts';
import type { Outcome } from '../state/outcome.ts';
import { failure } from '../state/outcome.ts';
import { kinds } from '../state/records.ts';
import { header } from '../state/reply.ts';
import type { Store } from '../state/store.ts';
import { startCompaction } from '../storage/compaction.ts';
import { tagged } from './result.ts';
import type { CommandSpec } from './spec.ts';

/** etcd keeps the same number. */
const keptMax = 10;
const noName = '';

export const compactCommand: CommandSpec<'compact'> = {
  rulesVersion: () => 1,
  sender: () => 'client',
  needs: () => rootOnly,
  refusal: (settings) => settings.migration && 'TenantMigrating',
  isRefusedIfCorrupt: () => true,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: null,
  apply(store, { revision }, { index }) {
    if (revision <= store.progress.compactRevision) return failure('Compacted');
    if (revision > store.progress.revision) return failure('FutureRev');
    return tagged('compact', compactTo(store, Number(revision), index));
  },
};

/** A client that resumes at a skipped revision gets a Compacted error and starts over. */
export const bumpRevisionCommand: CommandSpec<'bumpRevision'> = {
  rulesVersion: () => recoveryRulesVersion,
  sender: () => 'leader',
  needs: () => rootOnly,
  refusal: () => null,
  isRefusedIfCorrupt: () => false,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: null,
  apply(store, { by }, { index, isOutermost }) {
    if (!isOutermost) return failure('NotCapable');
    store.progress.revision += Number(by);
    return tagged('compact', compactTo(store, store.progress.revision, index));
  },
};

/** Raises the compact revision. `index` is the entry's log index. */
export function compactTo(
  store: Store,
  revision: number,
  index: number,
): Outcome<CompactionResponse> {
  const { progress } = store;
  if (progress.rulesVersion >= clusterRulesVersion)
    recordCompaction(store, revision, progress.compactRevision, index);
  startCompaction(progress, revision);
  const response = create(CompactionResponseSchema, { header: header(progress.revision) });
  return { ok: true, response };
}

/** Records that the entry at `index` raised the compact revision from `previous` to `revision`. */
function recordCompaction(store: Store, revision: number, previous: number, index: number): void {
  const recorded = [...recordedCompactions(store), `${revision}:${previous}`].slice(-keptMax);
  const data = new TextEncoder().encode(recorded.join());
  store.records.put(kinds.compactions, noName, data, index);
}

/**
 * Returns the compact revision before the compaction at `revision`, or null if no recent compaction
 * was at that revision.
 */
export function previousCompaction(store: Store, revision: bigint): number | null {
  const found = recordedCompactions(store).find((compaction) =>
    compaction.startsWith(`${revision}:`),
  );
  return found === undefined ? null : Number(found.split(':')[1]);
}

/** Returns the recorded compactions, oldest first. */
function recordedCompactions({ records }: Store): string[] {
  const data = records.get(kinds.compactions, noName);
  return data ? new TextDecoder().decode(data).split(',') : [];
}
