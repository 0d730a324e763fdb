/** Ends a migration, and finds out how one has ended. None of this needs etcd. */

import { QuorateError } from '../../../client/index.ts';
import {
  MigrationState_Ending,
  Migration_Phase as Phase,
} from '../../../src/common/gen/migration_pb.js';
import { emptyTenant } from './copy.ts';
import { conflict, hasCode, isConflict, notMigrating, refusal } from './errors.ts';
import { MigratedCopy, noAuth } from './migrated-copy.ts';
import type { Target } from './target.ts';

export type Ending = 'finished' | 'aborted' | 'unknown';

/** In seconds, for a lease whose keys were copied, but whose own TTL was not. */
export const orphanTtl = 60n;

/** Returns null while the migration continues. */
async function endingOf(target: Target): Promise<Ending | null> {
  const state = await target.send({ case: 'query', value: {} }).catch((error) => {
    if (hasCode(error, 'tenant-not-found')) return null;
    throw error;
  });
  if (state === null) return 'aborted';
  const { migration, ending } = state;
  if (migration) return migration.phase === Phase.ABORTING ? 'aborted' : null;
  if (ending === MigrationState_Ending.FINISHED) return 'finished';
  return ending === MigrationState_Ending.UNKNOWN ? 'unknown' : 'aborted';
}

/** Throws a conflict if another command has finished or aborted the migration. */
export async function checkNotEnded(target: Target): Promise<void> {
  const ending = await endingOf(target);
  if (ending !== null) throw conflict(target.name, ending);
}

/** Returns how another command has ended the migration, if that explains the error. Otherwise it throws. */
export async function endingAfter(error: unknown, target: Target): Promise<Ending> {
  if (!isConflict(error) && !hasCode(error, 'tenant-not-found')) throw error;
  const ending = await endingOf(target);
  if (ending !== null) return ending;
  throw refusal(
    `another \`quorate migrate\` has changed ${target.name} in the meantime; run the command again if that one has stopped`,
  );
}

/** Opens the tenant for writes. Returns false if it has changed since `replica.state`. Throws if it was aborted. */
export async function finishMigration(replica: MigratedCopy): Promise<boolean> {
  const { name } = replica.target;
  try {
    await replica.step({ case: 'finish', value: true });
    return true;
  } catch (error) {
    if (!isConflict(error)) throw error;
  }
  // The step may have been sent twice.
  const ending = await endingOf(replica.target).catch((cause: Error) => {
    const message = `${cause.message}; ${name} may already be open for writes`;
    throw new QuorateError({ code: 'migration-ended', message, outcome: 'unknown', cause });
  });
  if (ending === 'aborted') throw conflict(name, ending);
  if (ending !== 'unknown') return ending === 'finished';
  throw new QuorateError({
    code: 'migration-ended',
    message: `the migration of ${name} has ended, but Quorate does not report whether it was finished or aborted; look for migration-finish in the tenant's audit log before you start its clients`,
    outcome: 'unknown',
  });
}

/** Opens the copy as it is, because etcd is lost. */
export async function openUnverified(target: Target, bump: bigint) {
  const { replica, migration } = await attach(target);
  const { name } = target;
  if (migration.phase === Phase.ABORTING)
    throw refusal(`the migration of ${name} is being aborted; complete that with --abort`);
  if (migration.phase === Phase.COPYING)
    throw refusal(
      `${name} has only part of a snapshot, which is not a state that etcd ever had. If a \`quorate migrate\` is still copying, wait for it. Otherwise remove the copy with --abort, and load a backup of etcd with \`quorate restore\``,
    );
  const copied = replica.revision;
  // Leases are copied later than their keys, and a key without its lease would never expire.
  const [present, orphaned] = [await replica.leases(), new Set<bigint>()];
  for await (const page of replica.keys(copied, true))
    for (const { lease } of page) if (lease !== 0n && !present.has(lease)) orphaned.add(lease);
  await replica.setLeases(Array.from(orphaned, (id) => ({ id, ttl: orphanTtl })));
  if (bump > 0n && replica.revision === copied) await replica.copied(copied + bump, copied + bump);
  const revision = copied + bump;
  if (replica.revision !== revision || !(await finishMigration(replica)))
    throw refusal(
      `${name} is still receiving changes from etcd, so it stays read-only; run --finish with --from, and without --force`,
    );
  return {
    copiedRevision: Number(copied),
    revision: Number(revision),
    orphanedLeases: orphaned.size,
  };
}

/** `purge` deletes the tenant if it can. Otherwise the tenant is emptied. */
export async function abortMigration(
  target: Target,
  purge: () => Promise<'deleted' | 'kept'>,
): Promise<'deleted' | 'emptied' | 'unused'> {
  const { replica, migration } = await attach(target);
  // From here on, no other process can finish the migration.
  await replica.begin(migration.source, true).catch((error) => {
    throw isConflict(error) ? notMigrating(target.name) : error;
  });
  if ((await purge()) === 'deleted') return 'deleted';
  await emptyTenant(replica);
  await replica.setAuth(noAuth);
  const outcome = replica.revision === 1n ? 'unused' : 'emptied';
  await replica.step({ case: 'finish', value: true }).catch(async (error) => {
    if (!isConflict(error)) throw error;
    // The step may have been sent twice.
    await replica.refresh();
    if (replica.state.migration)
      throw refusal(
        `another \`quorate migrate\` is changing ${target.name}; run --abort again if that one has stopped`,
      );
  });
  return outcome;
}

async function attach(target: Target) {
  const state = await target.send({ case: 'query', value: {} });
  const { migration } = state;
  if (!migration) throw notMigrating(target.name);
  return { replica: new MigratedCopy(target, state, migration.clusterId), migration };
}
