/**
 * Brings the tenant to the state of a snapshot. The same code makes the first copy, continues an interrupted one,
 * and catches up after etcd has compacted events that the tenant lacks. Only newer rows are sent.
 */
import { create } from '@bufbuild/protobuf';
import { KeyValueSchema } from '../../../src/common/gen/mvcc_pb.js';
import { maxChangesPerEntry } from '../../../src/common/protocol/limits.ts';
import { binaryString } from '../../../src/common/util/intervals.ts';
import type { MigratedCopy, Write } from './migrated-copy.ts';
import type { Snapshot } from './source.ts';

/** `onProgress` gets a number from 0 to 1. The copy must have begun. */
export async function copySnapshot(
  replica: MigratedCopy,
  snapshot: Snapshot,
  onProgress: (share: number) => void,
): Promise<void> {
  const after = replica.revision;
  const compactRevision = BigInt(snapshot.compactRevision);
  await replica.setAuth(snapshot);
  const deleted = await keysDeletedSince(replica, snapshot);
  let bytes = 0;
  function* newerRevisions(): Generator<Write[], void> {
    let writes: Write[] = [];
    for (const row of snapshot.rows()) {
      bytes += row.bytes;
      if (row.revision <= after) continue;
      if (writes[0] && writes[0].kv.modRevision !== row.revision) {
        yield writes;
        writes = [];
      }
      const sub = Number(row.sub);
      writes.push(row.isTombstone ? deletion(row.kv.key, row.revision, sub) : { kv: row.kv, sub });
    }
    if (writes.length > 0) yield writes;
  }
  await replica.apply(withDeletions(newerRevisions(), deleted, after, compactRevision), () =>
    onProgress(bytes / Math.max(1, snapshot.historyBytes)),
  );
  const wanted = new Map(snapshot.leases.map(({ id, ttl }) => [id, BigInt(ttl)]));
  await replica.setLeases(leaseChanges(await replica.leases(), wanted));
  await replica.copied(BigInt(snapshot.revision), compactRevision);
}

/** Deletes everything that the migration has copied, and opens the tenant. The abort must have begun. */
export async function emptyTenant(replica: MigratedCopy): Promise<void> {
  for await (const page of replica.keys(replica.revision, true))
    if (page.length > 0)
      await replica.apply([page.map(({ key }, sub) => deletion(key, replica.revision + 1n, sub))]);
  await replica.setLeases(leaseChanges(await replica.leases(), new Map()));
  // Tombstones at the compact revision are kept, and would show the keys.
  const revision = replica.revision === 1n ? 1n : replica.revision + 1n;
  await replica.copied(revision, revision === 1n ? -1n : revision);
}

export function leaseChanges(
  present: ReadonlyMap<bigint, bigint>,
  wanted: ReadonlyMap<bigint, bigint>,
) {
  return [...new Set([...present.keys(), ...wanted.keys()])]
    .map((id) => ({ id, ttl: wanted.get(id) ?? 0n }))
    .filter(({ id, ttl }) => ttl !== (present.get(id) ?? 0n));
}

/**
 * Returns, in order, the tenant's keys that etcd has deleted and whose tombstones it has compacted.
 */
async function keysDeletedSince(replica: MigratedCopy, snapshot: Snapshot): Promise<Uint8Array[]> {
  if (snapshot.compactRevision <= replica.revision) return [];
  const keys = new Set<string>();
  for await (const page of replica.keys(replica.revision, true))
    for (const { key } of page) keys.add(binaryString(key));
  for (const { revision, kv } of snapshot.rows()) {
    if (keys.size === 0 || revision > snapshot.compactRevision) break;
    keys.delete(binaryString(kv.key));
  }
  return Array.from(keys, (key) => Buffer.from(key, 'latin1'));
}

/** Spreads the deletions over the first revisions after `after`, which are compacted once the copy is complete. */
function* withDeletions(
  revisions: Generator<Write[], void>,
  keys: Uint8Array[],
  after: bigint,
  compactRevision: bigint,
): Generator<Write[], void> {
  let next = revisions.next().value;
  for (let revision = after + 1n; keys.length > 0; revision += 1n) {
    const own = next?.[0]?.kv.modRevision === revision ? next : [];
    if (own === next) next = revisions.next().value;
    const firstSub = (own.at(-1)?.sub ?? -1) + 1;
    const room = revision < compactRevision ? maxChangesPerEntry - firstSub : keys.length;
    yield [
      ...own,
      ...keys.splice(0, room).map((key, index) => deletion(key, revision, firstSub + index)),
    ];
  }
  if (next) yield next;
  yield* revisions;
}

function deletion(key: Uint8Array, modRevision: bigint, sub: number): Write {
  return { kv: create(KeyValueSchema, { key, modRevision }), sub };
}
